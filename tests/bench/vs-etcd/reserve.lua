-- A wrk script that sends its arguments, pairs of a RESERVE and an UNRESERVE, in turn.
local calls, sent = {}, 0

function init(bodies)
  wrk.headers["Content-Type"] = "application/json"
  for index, body in ipairs(bodies) do
    calls[index] = wrk.format("POST", nil, nil, body)
  end
end

function request()
  sent = sent + 1
  return calls[sent % #calls + 1]
end

-- Prints the fields of `Load` in load.py. wrk measures in microseconds.
function done(summary, latency)
  local errors = summary.errors
  print(string.format('{"calls": %d, "failed": %d, "seconds": %f, "median_ms": %f, ' ..
    '"p99_ms": %f, "p999_ms": %f}',
    summary.requests - errors.status,
    errors.status + errors.connect + errors.read + errors.write + errors.timeout,
    summary.duration / 1e6, latency:percentile(50) / 1e3,
    latency:percentile(99) / 1e3, latency:percentile(99.9) / 1e3))
end
