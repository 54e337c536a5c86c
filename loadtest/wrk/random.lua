-- This script sends random requests of a file:
--   wrk -s random.lua URL -- FILE
-- Each line of the file has a method, a target and a body, with tabs between them.
function init(args)
  requests = {}
  for line in io.lines(args[1]) do
    local method, target, body = line:match("^(%u+)\t([^\t]+)\t(.*)$")
    requests[#requests + 1] = wrk.format(method, target, nil, body ~= "" and body or nil)
  end
end

function request()
  return requests[math.random(#requests)]
end
