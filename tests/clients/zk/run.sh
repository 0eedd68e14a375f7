#!/usr/bin/env bash
# Clients that know one address only, unmodified, against a cluster of HOLDFAST: kazoo and pymesos
# by zk://, and pymesos behind a proxy and with a master that is restarted (docs/api/leader-discovery.md).
# Installs what they need in a temporary folder. What is not to be had is said and left out.
#
#   tests/clients/zk/run.sh HOLDFAST [ROUNDS]
set -euo pipefail
holdfast=$(realpath "$1")
rounds=${2:-10}
cd "$(dirname "$0")"

dir=$(mktemp -d)
proxy=
stop() {
  [ -z "$proxy" ] || kill "$proxy" 2>/dev/null || true
  "$holdfast" dev stop --dir "$dir/cluster" >/dev/null 2>&1 || true
  rm -rf "$dir"
}
trap stop EXIT

# Ends the run early. That is a failure where no test may be skipped.
leave_out() {
  echo "left out: $1"
  [ -z "${REQUIRE_ALL_TESTS:-}" ] || exit 1
  exit 0
}

# The newest interpreter that can build what pymesos needs, or any.
find_python() {
  local python
  for python in python3.10 python3.9 python3.8 ~/.pyenv/versions/3.{10,9,8}.*/bin/python python3; do
    if "$python" -c 'import venv, ensurepip' 2>/dev/null; then
      echo "$python"
      return
    fi
  done
}

python=$(find_python)
if [ -z "$python" ]; then
  leave_out "clients of zk:// need Python"
fi
"$python" -m venv "$dir/venv"
install() { "$dir/venv/bin/pip" install -q --disable-pip-version-check "$@"; }
if ! install "$(grep kazoo requirements.txt)"; then
  leave_out "clients of zk://, because kazoo cannot be installed"
fi
has_pymesos=yes
# Old packages: they take the build's tools from here.
if ! { install 'setuptools<70' wheel pytest-runner &&
  install --no-build-isolation -r requirements.txt; } >"$dir/pip.log" 2>&1; then
  has_pymesos=
fi

for port in 11050 14050 17050 20050 23050; do
  if "$holdfast" dev --detach --dir "$dir/cluster" --port "$port" \
    --master-flag allocation-interval=100ms; then
    break
  fi
done

client() {
  local script=$1
  shift
  if ! "$dir/venv/bin/python" "$script" "$holdfast" "$dir/cluster" "$@"; then
    tail -n 20 "$dir"/cluster/*.log
    exit 1
  fi
}

client detect.py "$rounds"
client garbage.py
if [ -z "$has_pymesos" ]; then
  leave_out "pymesos, which cannot be installed: $(tail -n 1 "$dir/pip.log")"
fi
client keep.py zk "$rounds"
client keep.py one "$rounds"

command -v haproxy >/dev/null ||
  { apt-get update && apt-get install -y --no-install-recommends haproxy; } >"$dir/apt.log" 2>&1 ||
  true
if ! command -v haproxy >/dev/null; then
  leave_out "pymesos behind a proxy, because haproxy cannot be installed"
fi
# behind_proxy FRONT EDITS...: the configuration of the guide, with the addresses of this cluster.
behind_proxy() {
  local front=127.0.0.1:$1
  shift
  sed -e '1,/^## Proxy$/d' -e '/^```$/q' ../../../docs/api/leader-discovery.md |
    sed -n '/^```haproxy$/,/^```$/{//!p}' |
    sed -e "s/\*:5050/$front/" -e "s/10.0.0.1:5050/127.0.0.1:$port/" \
      -e "s/10.0.0.2:5050/127.0.0.1:$((port + 1))/" \
      -e "s/10.0.0.3:5050/127.0.0.1:$((port + 2))/" "$@" >"$dir/haproxy.cfg"
  haproxy -db -f "$dir/haproxy.cfg" >"$dir/haproxy.log" 2>&1 &
  proxy=$!
  client keep.py "$front" "$rounds"
  kill "$proxy"
  wait "$proxy" || true
  proxy=
}
behind_proxy $((port + 30))
# As the guide has it for clients that take a chunk for an event.
behind_proxy $((port + 31)) -e 's/mode http/mode tcp/' \
  -e '/^ *http-\(request\|response\|after-response\) /d'
