-- A wrk script that sends its two arguments, a RESERVE and an UNRESERVE, alternately.
local calls, sent = {}, 0

function init(bodies)
  for index = 1, 2 do
    calls[index] = wrk.format("POST", nil, { ["Content-Type"] = "application/json" }, bodies[index])
  end
end

function request()
  sent = sent + 1
  return calls[sent % 2 + 1]
end

-- Prints the fields of `Load` in load.py. wrk measures in microseconds.
function done(summary, latency)
  local errors = summary.errors
  print(string.format('{"calls": %d, "failed": %d, "seconds": %f, "median_ms": %f}',
    summary.requests - errors.status,
    errors.status + errors.connect + errors.read + errors.write + errors.timeout,
    summary.duration / 1e6, latency:percentile(50) / 1e3))
end
