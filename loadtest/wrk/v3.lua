-- This script POSTs to the v3 JSON gateway, with a random line of FILE as each body:
--   wrk -s v3.lua URL -- PATH FILE
function init(args)
  requests = {}
  for body in io.lines(args[2]) do
    requests[#requests + 1] = wrk.format("POST", args[1], nil, body)
  end
end

function request()
  return requests[math.random(#requests)]
end
