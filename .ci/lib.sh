# shellcheck shell=bash
# Shared by the scripts of .ci/ and tests/run, which source it from the root of the repository.

# shellcheck source=.ci/tools.sh
. .ci/tools.sh

target=${CARGO_TARGET_DIR:-$PWD/target}
holdfast=$target/debug/holdfast
scratch=$(mktemp -d)
export PYTHONDONTWRITEBYTECODE=1

fail() {
  echo "${0#"$PWD"/}: $*" >&2
  exit 2
}

# return_files DIRECTORY REFERENCE: gives root's files in the directory to the owner of the
# reference, whose next build could not replace them otherwise.
return_files() {
  if [ "$EUID" = 0 ] && [ -d "$1" ] && [ ! -O "$2" ]; then
    # A build in another lane may delete files meanwhile. The step `system` checks the result.
    chown -fR --no-dereference --from=root --reference="$2" "$1" || true
  fi
}

cleanup() {
  local cluster cargo_home=${CARGO_HOME:-$HOME/.cargo}
  # A background job may still be using a cluster.
  wait
  for cluster in "$scratch"/*/cluster.json; do
    [ ! -e "$cluster" ] || "$holdfast" dev stop --dir "${cluster%/*}" >/dev/null 2>&1 || true
  done
  return_files target .
  return_files "$target" "$target"
  return_files "$cargo_home" "$cargo_home"
  rm -rf "$scratch"
}
trap cleanup EXIT

step() { printf '\n== %d:%02d  %s\n' $((SECONDS / 60)) $((SECONDS % 60)) "$*"; }

# require_known KIND 'KNOWN...' NAME...: refuses a name that is not among the known ones.
require_known() {
  local name
  for name in "${@:3}"; do
    [[ $name != *" "* && " $2 " == *" $name "* ]] || fail "unknown $1 '$name'; choose from: $2"
  done
}

# within MINUTES COMMAND...: runs the command, and names it if it hangs.
within() {
  local minutes=$1 code=0
  shift
  timeout --kill-after=10 "${minutes}m" "$@" || code=$?
  [ "$code" != 124 ] || echo "timed out after $minutes minutes: $*"
  return "$code"
}

# start_cluster NAME FLAGS...: starts a local cluster on the first free block of ports.
start_cluster() {
  local dir=$scratch/$1 port
  shift
  for port in 14050 16050 18050 20050 22050; do
    # `dev` refuses a port that is taken before it starts anything.
    if "$holdfast" dev --detach --dir "$dir" --port "$port" "$@"; then
      return
    fi
    [ ! -e "$dir/cluster.json" ] || break
  done
  tail -n 5 "$dir"/*.log || true
  echo "cannot start a local cluster"
  exit 1
}

stop_cluster() { "$holdfast" dev stop --dir "$scratch/$1"; }

# drill CLUSTER ARGUMENTS...: runs a drill. It fails on a violation, and if it skipped a part.
drill() {
  local dir=$scratch/$1 report=$scratch/$1.txt
  shift
  if ! within 15 "$holdfast" drill "$@" --dir "$dir" 2>&1 | tee "$report" ||
    grep -q '^ *skipped: ' "$report"; then
    tail -n 40 "$dir"/*.log || true
    # Repeated, so that the verdict comes after the logs.
    tail -n 20 "$report"
    exit 1
  fi
}

# master_drills FACTOR, agent_drills FACTOR: each drill for the least number of rounds that covers
# its cases, times FACTOR.
master_drills() {
  local factor=$1
  start_cluster masters
  drill masters leader-kill --rounds $((3 * factor))
  drill masters framework-failover --rounds $((3 * factor)) --tasks 12
  drill masters service-failover --rounds $((5 * factor))
  drill masters volume-move --rounds $((4 * factor))
  stop_cluster masters
}

agent_drills() {
  local factor=$1
  # These masters give up on an agent quickly, so that the drills need not wait.
  start_cluster agents --master-flag allocation-interval=100ms \
    --master-flag agent-ping-timeout=1secs --master-flag max-agent-ping-timeouts=2
  drill agents agent-kill-mid-operation --rounds $((5 * factor))
  drill agents agent-reboot --rounds $((3 * factor))
  drill agents agent-partition --rounds $((10 * factor))
  drill agents stale-checkpoint --rounds $((4 * factor))
  drill agents masters-wiped --rounds $((2 * factor))
  drill agents disk-full --rounds $((5 * factor))
  stop_cluster agents
}
