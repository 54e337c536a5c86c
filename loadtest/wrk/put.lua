-- This script PUTs random keys in one directory, with a TTL and a JSON value of about VALUE_BYTES:
--   wrk -s put.lua URL -- KEYS VALUE_BYTES
local function form(number, size)
  local json = string.format('{"id": %d', number)
  while #json < size - 24 do
    json = json .. string.format(', "h%d": "10.0.0.1:80"', #json)
  end
  local escaped = (json .. "}"):gsub('[{}":,]', function(c) return ("%%%02X"):format(c:byte()) end)
  return "ttl=3600&value=" .. escaped:gsub(" ", "+")
end

function init(args)
  wrk.headers["Content-Type"] = "application/x-www-form-urlencoded"
  local bodies = {}
  requests = {}
  for i = 1, tonumber(args[1]) do
    local variant = i % 1000
    bodies[variant] = bodies[variant] or form(variant, tonumber(args[2]))
    requests[i] = wrk.format("PUT", "/v2/keys/bench/k" .. (i - 1), nil, bodies[variant])
  end
end

function request()
  return requests[math.random(#requests)]
end
