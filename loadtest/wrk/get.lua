-- This script GETs random keys of the directory /bench. QUERY is empty or starts with "?":
--   wrk -s get.lua URL -- KEYS QUERY
function init(args)
  requests = {}
  for i = 1, tonumber(args[1]) do
    requests[i] = wrk.format("GET", "/v2/keys/bench/k" .. (i - 1) .. args[2])
  end
end

function request()
  return requests[math.random(#requests)]
end
