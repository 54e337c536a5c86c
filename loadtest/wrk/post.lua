-- This script POSTs random lines of a file as JSON:
--   wrk -s post.lua URL -- PATH FILE
function init(args)
  wrk.headers["Content-Type"] = "application/json"
  requests = {}
  for body in io.lines(args[2]) do
    requests[#requests + 1] = wrk.format("POST", args[1], nil, body)
  end
end

function request()
  return requests[math.random(#requests)]
end
