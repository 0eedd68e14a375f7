# shellcheck shell=bash disable=SC2154 # `.ci/lib.sh` sets `holdfast` and `scratch`.
# The commands of `catalog.py` that take more than a line or two.

build_tests() {
  install_build_tools
  cargo test --locked --workspace --no-run "$@"
}

# optimized_test NAME ARGUMENT...: keeps the assertions of a debug build.
optimized_test() {
  install_build_tools
  cargo test --locked --workspace --profile sim \
    --config profile.sim.debug-assertions=true --config profile.sim.overflow-checks=true --test "$@"
}

# simulate FIRST SEEDS
simulate() { SIM_FIRST=$1 SIM_SEEDS=$2 SIM_JOBS=2 optimized_test sim -- --exact storms --nocapture; }

# search DEPTH OWNER: every sequence of that many steps on the volumes of one kind of owner.
search() { SEARCH_DEPTH=$1 optimized_test search -- --exact "volumes_of_a_$2" --nocapture; }

# workload MINUTES ARGUMENT...: the examples come from the tests' build, whatever the binary is.
workload() {
  KEEPER=$target/debug/examples/keeper within "$1" tests/workloads/run "$holdfast" "${@:2}"
}

# Runs new seeds. The directory keeps the lists and logs of failures, and the pairs for the next run.
soak_campaign() {
  KEEPER=$target/debug/examples/keeper RELEASE=$release within 150 \
    tests/workloads/soak/campaign.py "$holdfast" /var/tmp/holdfast-soak --steps 1000 --no-shortening
}

machine_loss() {
  start_cluster loss
  drill loss machine-loss --rounds 10
  stop_cluster loss
}

bench_agents() {
  start_cluster swarm --agents 0 --master-flag allocation-interval=100ms
  within 10 "$holdfast" bench agents --dir "$scratch/swarm" --count 200 --reservations 10 --tasks 10
  stop_cluster swarm
}

libmesos() {
  require_programs g++ go
  install_packages default-jdk-headless libsasl2-modules python3-pip golang-github-mesos-mesos-go-dev
  # Spark 3 needs Java 17.
  PATH=/usr/lib/jvm/default-java/bin:$PATH within 30 tests/clients/libmesos/run.sh "$holdfast"
}

openapi() {
  require_programs go java mvn
  install_conda grpcurl grpcurl
  within 40 tests/openapi/run "$holdfast"
}

# booted SCENARIO [COMMIT]: with a commit, also packages `$release` with the files of that commit.
booted() {
  local previous=()
  install_packages binutils debootstrap dpkg-dev lintian openssh-client python3-fusepy \
    systemd-container
  packaging/build --binary "$holdfast" --out "$scratch/new"
  if [ $# = 2 ]; then
    mkdir "$scratch/source"
    git archive "$2" | tar -xC "$scratch/source"
    "$scratch/source/packaging/build" --binary "$release" --out "$scratch/old"
    previous=(--previous "$scratch"/old/*.deb)
  fi
  within 45 tests/booted/run --package "$scratch"/new/*.deb "${previous[@]}" "$1"
}

# guest FILTER...: runs cluster tests in an emulated machine, with the binary of their own build.
guest() {
  local packages tests
  mapfile -t packages < <(tests/qemu/run --packages | tr ' ' '\n')
  install_packages "${packages[@]}"
  install_build_tools
  tests=$(build_tests --message-format=json |
    jq -r 'select(.target.name == "cluster" and .executable) | .executable')
  within 30 tests/qemu/run "$tests" "$holdfast" "$@"
}
