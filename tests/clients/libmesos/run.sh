#!/usr/bin/env bash
# Runs unmodified clients of the v0 protocol against local clusters of HOLDFAST.
#
#   tests/clients/libmesos/run.sh HOLDFAST [volumes|follower|mesos-go|spark|secret|failover]...
#
# The first run downloads Spark and the driver (350 MB) to target/libmesos, or to LIBMESOS_DIR.
# Needs a JDK (11 or 17), g++, python3-pip, curl, jq, libsasl2-modules, Go and
# golang-github-mesos-mesos-go-dev. PORT is the first port of the clusters.
set -euo pipefail
holdfast=$(realpath "$1")
shift
[ $# -gt 0 ] || set -- volumes follower mesos-go spark secret failover
here=$(realpath "$(dirname "$0")")
installed=$(realpath -m "${LIBMESOS_DIR:-$here/../../../target/libmesos}")
login=(mesos.principal=spark mesos.secret=s3cret)
port=${PORT:-8050}
dir=$(mktemp -d)
cluster=$dir/cluster
client=

stop() {
  [ -z "$client" ] || kill "$client" 2>/dev/null || true
  client=
  [ ! -d "$cluster" ] || "$holdfast" dev stop --dir "$cluster" >/dev/null
  rm -rf "$cluster"
}
finish() {
  local status=$?
  [ $status = 0 ] || tail -n 20 "$dir"/client.* "$cluster"/*.log || true
  stop
  rm -rf "$dir"
}
trap finish EXIT

layout() { jq -r "$1" "$cluster/cluster.json"; }

# start MASTERS [FLAG...]
start() {
  "$holdfast" dev --detach --dir "$cluster" --port "$port" --agents 1 --masters "$@" \
    --master-flag allocation-interval=100ms >/dev/null
  master=127.0.0.1:$port
  zk=zk://$(layout '[.masters[].argv[] | select(startswith("--zk-listen="))[12:]] | join(",")')/mesos
}

start_client() {
  timeout -k 5 600 "$@" >"$dir/client.out" 2>"$dir/client.log" &
  client=$!
}
await_client() {
  wait "$client"
  client=
  cat "$dir/client.out"
}

await() {
  local deadline=$((SECONDS + 400))
  until "$@" >/dev/null 2>&1; do
    [ $SECONDS -lt $deadline ] || { echo "FAIL: timed out waiting for: $*"; exit 1; }
    sleep 0.5
  done
}
frameworks() { [ "$(curl -sfL -m 5 "http://$master/frameworks" | jq "$1")" = true ]; }

# Sets leader, and points master at a follower.
choose_follower() {
  leader=$(curl -sfL "http://$master/state" | jq -r '.leader | ltrimstr("master@")')
  master=$(layout "first(.masters[].http | select(. != \"$leader\"))")
}

check_volumes() {
  start 1
  for mode in implicit explicit; do
    echo "$mode acknowledgements"
    # At this log level, the driver also parses the UUID of each update.
    GLOG_v=2 start_client java -cp "$dir/clients.jar:$SPARK_HOME/jars/*" Volumes "$master" $mode
    await_client
    await frameworks '.frameworks == []'
  done
}

check_follower() {
  start 3
  choose_follower
  start_client java -cp "$dir/clients.jar:$SPARK_HOME/jars/*" Volumes "$master" implicit
  await grep "Got error 'This master is not the leader.*$leader" "$dir/client.log"
  echo "ok: the driver is told the leader's address"
}

check_mesos_go() {
  GO111MODULE=off GOFLAGS='' GOPATH=/usr/share/gocode CGO_ENABLED=0 \
    go build -o "$dir/restart" "$here/restart.go"
  start 1 --agent-flag executor-reregistration-timeout=15secs
  start_client "$dir/restart" "$master"
  await grep TASK_RUNNING "$dir/client.out"
  local agent
  agent=$(layout '.agents[0].pid')
  kill -KILL "$agent"
  await test ! -e "/proc/$agent/exe"
  "$holdfast" dev --detach --dir "$cluster" >/dev/null
  await_client
  grep -q TASK_FINISHED "$dir/client.out"
}

# start_job MASTER [SETTING...]
start_job() {
  local setting settings=()
  for setting in ui.enabled=false cores.max=1 executor.memory=512m task.maxFailures=1 \
    driver.host=127.0.0.1 executorEnv.SPARK_LOCAL_IP=127.0.0.1 "executorEnv.SPARK_HOME=$SPARK_HOME" \
    "${@:2}"; do
    settings+=(--conf "spark.$setting")
  done
  rm -f "$dir/started" "$dir/resume"
  start_client "$SPARK_HOME/bin/spark-submit" --master "mesos://$1" --class Job \
    "${settings[@]}" "$dir/clients.jar" "$dir"
}

# finish_job N: lets the cluster's Nth job end, and checks its result and its teardown.
finish_job() {
  touch "$dir/resume"
  await_client
  grep -qx 'SUM 30' "$dir/client.out"
  await frameworks ".frameworks == [] and (.completed_frameworks | length) == $1"
}

# spark_jobs [SETTING...]
spark_jobs() {
  start_job "$master" "$@"
  finish_job 1
  start_job "$zk" "$@"
  finish_job 2
}

start_with_secret() {
  echo '{"credentials": [{"principal": "spark", "secret": "s3cret"}]}' >"$dir/credentials.json"
  start "$1" --master-flag "credentials=$dir/credentials.json" --master-flag authenticate-frameworks
}

check_failover() {
  start_with_secret 3
  start_job "$zk" "${login[@]}"
  await test -e "$dir/started"
  choose_follower
  kill -KILL "$(layout ".masters[] | select(.http == \"$leader\").pid")"
  await frameworks '.frameworks[0] | .active and .reregistered_time > .registered_time'
  echo "ok: Spark has subscribed at the new leader"
  finish_job 1
}

"$here/install.sh" "$installed"
export SPARK_HOME=$installed/pyspark MESOS_NATIVE_JAVA_LIBRARY=$installed/libmesos.so
export LIBPROCESS_IP=127.0.0.1 SPARK_LOCAL_IP=127.0.0.1
javac -nowarn -proc:none -cp "$SPARK_HOME/jars/*" -d "$dir/classes" "$here"/*.java
jar cf "$dir/clients.jar" -C "$dir/classes" .

for check in "$@"; do
  echo "== $check"
  case $check in
    volumes) check_volumes ;;
    follower) check_follower ;;
    mesos-go) check_mesos_go ;;
    spark) start 1; spark_jobs ;;
    secret) start_with_secret 1; spark_jobs "${login[@]}" ;;
    failover) check_failover ;;
    *) echo "unknown check '$check'" >&2; exit 2 ;;
  esac
  stop
done
echo "all passed"
