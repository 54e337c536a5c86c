-- This script sends the requests of random.lua in order, and exits with 0 once each has created a key:
--   wrk -s fill.lua URL -- FILE
dofile((debug.getinfo(1, "S").source:sub(2):gsub("fill.lua$", "random.lua")))

local sent, created = 0, 0

function request()
  sent = sent + 1
  return requests[sent % #requests + 1]
end

function response(status)
  created = created + (status == 201 and 1 or 0)
  if created == #requests then
    os.exit(0)
  end
end
