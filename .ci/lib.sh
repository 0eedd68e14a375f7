# shellcheck shell=bash
# Shared by .ci/run, .ci/full and tests/run, which source it from the root of the repository.

holdfast=$PWD/target/debug/holdfast
scratch=$(mktemp -d)

cleanup() {
  local cluster
  # A background job may still be using a cluster.
  wait
  for cluster in "$scratch"/*/cluster.json; do
    [ ! -e "$cluster" ] || "$holdfast" dev stop --dir "${cluster%/*}" >/dev/null 2>&1 || true
  done
  rm -rf "$scratch"
}
trap cleanup EXIT

step() { printf '\n== %d:%02d  %s\n' $((SECONDS / 60)) $((SECONDS % 60)) "$*"; }

# background NAME COMMAND...: starts the command beside the following steps.
# collect NAME: waits for it, prints its output and its time, and fails if it did.
declare -A background_pids
background() {
  local name=$1 TIMEFORMAT="$1 took %0R s"
  shift
  (time "$@") >"$scratch/$name.out" 2>&1 &
  background_pids[$name]=$!
}

collect() {
  local code=0
  wait "${background_pids[$1]}" || code=$?
  cat "$scratch/$1.out"
  return "$code"
}

# within MINUTES COMMAND...: runs the command, and names it if it hangs.
within() {
  local minutes=$1 code=0
  shift
  timeout --kill-after=10 "${minutes}m" "$@" || code=$?
  [ "$code" != 124 ] || echo "timed out after $minutes minutes: $*"
  return "$code"
}

# install_packages PACKAGE...: installs the Debian packages that are missing.
install_packages() {
  local package missing=()
  for package in "$@"; do
    dpkg-query -W -f '${Status}' "$package" 2>/dev/null | grep -q ' installed$' ||
      missing+=("$package")
  done
  [ ${#missing[@]} != 0 ] || return 0
  apt-get update -qq
  DEBIAN_FRONTEND=noninteractive apt-get install -qq -y --no-install-recommends "${missing[@]}"
}

# Installs restic and an S3 server from conda-forge, because those of Debian 12 are too old.
install_backup_tools() {
  local prefix=$PWD/target/ci-conda manager
  export PATH=$prefix/bin:$PATH
  if restic version 2>/dev/null | grep -qE '^restic (0\.(1[89]|[2-9][0-9])|[1-9])' &&
    [[ $(rclone serve s3 --help 2>&1) == *--auth-key* ]]; then
    return
  fi
  for manager in micromamba mamba conda; do
    command -v "$manager" >/dev/null || continue
    "$manager" create -q -y -p "$prefix" --override-channels -c conda-forge 'restic>=0.18' rclone
    return
  done
  echo "the backup tests need restic 0.18 and rclone 1.65, or micromamba to install them"
}

# Installs everything that the Rust tests use besides cargo. Python packages go into a virtual
# environment.
install_test_tools() {
  install_packages bsdutils curl e2fsprogs gcc iproute2 jq libc6-dev libnss-wrapper nftables \
    openssl prometheus python3-venv unzip xz-utils
  # Archives that volumes and the fetcher must read.
  install_packages libarchive-tools zstd
  # Containers, and the databases that the examples run.
  install_packages attr busybox-static catatonit docker-registry runc skopeo umoci \
    etcd-client etcd-server mariadb-server postgresql redis-server
  install_packages btrfs-progs xfsprogs
  install_backup_tools
  [ -x target/ci-venv/bin/pip ] || python3 -m venv target/ci-venv
  export PATH=$PWD/target/ci-venv/bin:$PATH
  pip install --quiet --disable-pip-version-check pyyaml==6.0.3
}

# Also installs the linters and the browser.
install_tools() {
  install_test_tools
  cargo fmt --version >/dev/null 2>&1 || rustup component add rustfmt
  cargo clippy --version >/dev/null 2>&1 || rustup component add clippy
  install_packages chromium shellcheck
  command -v npm >/dev/null || install_packages npm
  pip install --quiet --disable-pip-version-check ruff==0.17.8 mypy==2.5.0
  # From here on, a test that lacks a tool or a right fails instead of being skipped.
  export REQUIRE_ALL_TESTS=1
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

# run_drills FACTOR: each drill for the least number of rounds that covers its cases, times FACTOR.
run_drills() {
  start_cluster masters
  # These masters give up on an agent quickly, so that the drills need not wait.
  start_cluster agents --master-flag allocation-interval=100ms \
    --master-flag agent-ping-timeout=1secs --master-flag max-agent-ping-timeouts=2
  background master-drills master_drills "$1"
  agent_drills "$1"
  collect master-drills
}

master_drills() {
  local factor=$1
  drill masters leader-kill --rounds $((3 * factor))
  drill masters framework-failover --rounds $((3 * factor)) --tasks 12
  drill masters service-failover --rounds $((5 * factor))
  drill masters volume-move --rounds $((4 * factor))
  stop_cluster masters
}

agent_drills() {
  local factor=$1
  drill agents agent-kill-mid-operation --rounds $((5 * factor))
  drill agents agent-reboot --rounds $((3 * factor))
  drill agents agent-partition --rounds $((10 * factor))
  drill agents stale-checkpoint --rounds $((4 * factor))
  drill agents masters-wiped --rounds $((2 * factor))
  drill agents disk-full --rounds $((8 * factor))
  stop_cluster agents
}

# simulate SEEDS: `--workspace` and `--test wire` select the same features as the test run does, so
# nothing is built again.
simulate() {
  SIM_SEEDS=$1 SIM_JOBS=2 cargo test --locked --workspace --test sim --test wire -- \
    --exact storms --nocapture
}
