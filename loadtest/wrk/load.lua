-- This script PUTs each of KEYS keys once and then stops:
--   wrk -t1 -s load.lua URL -- DIRECTORY KEYS VALUE_BYTES KEYS_PER_DIRECTORY
-- KEYS_PER_DIRECTORY 0 puts all of them into DIRECTORY itself. Writes "loaded N" every 10,000
-- responses and "finished N errors E" after the last. wrk then sleeps until its duration ends,
-- so the caller must interrupt it.
function init(args)
  wrk.headers["Content-Type"] = "application/x-www-form-urlencoded"
  directory, keys, per_directory = args[1], tonumber(args[2]), tonumber(args[4])
  body = "value=" .. string.rep("x", tonumber(args[3]))
  sent, received, errors = 0, 0, 0
end

local function path(i)
  if per_directory == 0 then
    return string.format("/v2/keys/%s/k%d", directory, i)
  end
  return string.format("/v2/keys/%s/d%d/k%d", directory, math.floor(i / per_directory), i)
end

function request()
  local i = sent % keys
  sent = sent + 1
  return wrk.format("PUT", path(i), nil, body)
end

function response(status)
  received = received + 1
  if status >= 300 then errors = errors + 1 end
  if received % 10000 == 0 then
    io.write("loaded ", received, "\n")
    io.flush()
  end
  -- The last keys may still be in flight, so wait for one more response per connection (64).
  if received == keys + 64 then
    io.write("finished ", received, " errors ", errors, "\n")
    io.flush()
    wrk.thread:stop()
  end
end
