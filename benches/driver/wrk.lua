-- Calls a method of random objects, with one thread for each port. wrk.py sets the variables.

local threads, requests = {}, {}
local ports = os.getenv("CALL_PORTS"):gmatch("%d+")
local body, answer = os.getenv("CALL_BODY"), os.getenv("CALL_ANSWER")

function setup(thread)
  table.insert(threads, thread)
  thread.addr = wrk.lookup("127.0.0.1", ports())[1]
  thread:set("seed", #threads)
end

function init()
  math.randomseed(seed)
  for path in os.getenv("CALL_PATHS"):gmatch("%S+") do
    local post = wrk.format("POST", path, { ["content-type"] = "application/json" }, body)
    table.insert(requests, body ~= "" and post or wrk.format("GET", path))
  end
end

function request()
  return requests[math.random(#requests)]
end

-- wrk parses answers only if this function exists, and that takes CPU time from the servers.
if answer ~= "" then
  function response(_, _, text)
    if tonumber(text) ~= tonumber(answer) then wrong = text end
  end
end

function done(summary, latency)
  local errors = summary.errors
  print(string.format('report: {"answers": %d, "refused": %d, "lost": %d, "micros": %d, "p99": %d}', summary.requests,
    errors.status, errors.connect + errors.read + errors.write + errors.timeout, summary.duration, latency:percentile(99)))
  for _, thread in ipairs(threads) do
    if thread:get("wrong") then print("wrong: " .. thread:get("wrong")) end
  end
end
