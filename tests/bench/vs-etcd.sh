#!/bin/bash
# Measures a release build beside etcd in one run: both clusters up, one loaded at a time, in
# turn, medians of all rounds. Prints each goal with etcd's figure and the ratio beside it.
# Judges no build: the exit status only says whether it could be measured.
set -u

usage() {
    cat <<'TEXT'
Usage: tests/bench/vs-etcd.sh [FLAGS]

  --rounds N        Rounds of everything, medians at the end [default: 5]
  --only P1,F2,…    Only these: P1 P2 P3 P4 P5 P7 P8 F1 F2 F3 [default: all; P5 comes with P1]
  --seconds S       How long each load is measured [default: 3]
  --kills N         Leaders of ours that are killed in a round; etcd's are 2 [default: 20]
  --peers DIR       The peers' scripts [default: ../shared/peers beside the project]
  --holdfast FILE   The program [default: target/release/holdfast]
  --port N          First port of our cluster [default: 7650]
  --work-dir DIR    Data of both clusters [default: a new folder of mktemp, removed at the end]

Needs python3 and curl; beside them etcd, etcdctl and, to build etcdbench, go with etcd's client
(Debian: etcd-server etcd-client golang-go golang-etcd-server-dev). With PEERS_DIR set, its
bin/etcdbench is used. wrk makes the load of P1, P2 and P4 where it is installed, `holdfast bench`
elsewhere. Without the peers, or without etcd, our figures stand alone.
TEXT
}

project=$(cd "$(dirname "$0")/../.." && pwd)
rounds=5 only=P1,P2,P3,P4,P5,P7,P8,F1,F2,F3 seconds=3 kills=20 port=7650
peers=$project/../shared/peers holdfast=$project/target/release/holdfast work_dir=
fail() { echo "vs-etcd.sh: $1" >&2; exit "${2:-1}"; }
while [ $# -gt 0 ]; do
    case $1 in
        --help|-h) usage; exit 0;;
        --rounds|--only|--seconds|--kills|--peers|--holdfast|--port|--work-dir)
            [ $# -ge 2 ] || fail "$1 needs a value" 2
            name=${1#--}; printf -v "${name//-/_}" %s "$2"; shift 2;;
        *) fail "unknown flag $1 (see: tests/bench/vs-etcd.sh --help)" 2;;
    esac
done
for number in "$rounds" "$seconds" "$kills" "$port"; do
    [[ $number =~ ^[1-9][0-9]*$ ]] || fail "'$number' is no number from 1" 2
done
for goal in ${only//,/ }; do
    [[ $goal =~ ^(P[1234578]|F[123])$ ]] || fail "--only: there is no goal '$goal'" 2
done
[ "$port" -le 30000 ] || fail "--port: ports stay below 32768" 2
[ -x "$holdfast" ] || fail "$holdfast is missing; build it: cargo build --release"
for tool in python3 curl; do
    command -v $tool >/dev/null || fail "$tool is missing"
done
wants() { [[ ,$only, == *,$1,* ]]; }

own_dir=
if [ -z "$work_dir" ]; then work_dir=$(mktemp -d) && own_dir=$work_dir; fi
mkdir -p "$work_dir" && work_dir=$(cd "$work_dir" && pwd) || fail "no folder for the data"
dev=$work_dir/holdfast results=$work_dir/results.txt
: >"$results"

# The peer: its scripts, its programs, and the client that loads it.
with_etcd=yes
without() { echo "# without etcd: $1; our figures alone"; with_etcd=; }
bench_of_etcd=${PEERS_DIR:-}/bin/etcdbench
if [ ! -x "$peers/etcd_cluster.sh" ]; then without "no peers in $peers"
elif ! command -v etcd >/dev/null || ! command -v etcdctl >/dev/null; then
    without "etcd or etcdctl is not installed"
elif [ ! -x "$bench_of_etcd" ]; then
    bench_of_etcd=$work_dir/etcdbench
    mkdir -p "$work_dir/go"
    (cd "$peers" && GO111MODULE=off GOPATH="$work_dir/go:/usr/share/gocode" \
        go build -o "$bench_of_etcd" ./etcdbench) >"$work_dir/go.log" 2>&1 ||
        without "etcdbench cannot be built, see $work_dir/go.log"
fi
export PEERS_DIR=$work_dir/peers
mkdir -p "$PEERS_DIR"
etcd_cluster() { bash "$peers/etcd_cluster.sh" "$@"; }
etcd_pids() { cat "$PEERS_DIR"/etcd/m[123].pid | paste -sd,; }

finish() {
    trap - EXIT INT TERM
    "$holdfast" dev stop --dir "$dev" >/dev/null 2>&1
    if [ -n "$with_etcd" ]; then etcd_cluster stop; fi
    if [ -n "$own_dir" ]; then rm -rf "$own_dir"; fi
}
trap finish EXIT
trap 'exit 130' INT TERM

"$holdfast" dev --dir "$dev" --port "$port" --detach >"$work_dir/dev.log" 2>&1 ||
    fail "holdfast dev: $(tail -n 1 "$work_dir/dev.log")"
if [ -n "$with_etcd" ]; then etcd_cluster wipe; etcd_cluster start; fi

of_cluster() { python3 -c "import json,sys; c = json.load(open('$dev/cluster.json')); $1"; }
pids() { of_cluster "print(*[m['pid'] for m in c['masters']])"; }
leader() { curl -s -o /dev/null -w '%{redirect_url}' "http://127.0.0.1:$port/redirect"; }
# Processor time of our masters in hundredths of a second.
ticks() { for pid in $(pids); do cut -d')' -f2 "/proc/$pid/stat"; done | awk '{n += $12 + $13} END {print n}'; }
# note NAME SIDE VALUE
note() { echo "$1 $2 $3" >>"$results"; }
bench() { "$holdfast" bench "$@" --dir "$dev" -o json 2>>"$work_dir/errors.log"; }
# From the JSON of a bench: key by key of its first entry, as notes.
take() {
    python3 -c '
import json, sys
entry = json.load(sys.stdin)[0]
for pair in sys.argv[2:]:
    name, key = pair.split("=")
    values = entry[key] if isinstance(entry[key], list) else [entry[key]]
    for value in values:
        if value is not None: print(sys.argv[1] + name, "holdfast", value)
' "$@" >>"$results"
}

generator="holdfast bench"
if command -v wrk >/dev/null && [ -r "$peers/reserve.lua" ]; then
    generator="wrk with $peers/reserve.lua"
    agent=$(curl -s "$(leader)slaves" | grep -o '"id":"[^"]*"' | head -n 1 | cut -d'"' -f4)
    # So that no UNRESERVE meets an empty reservation.
    curl -s -X POST -H 'Content-Type: application/json' -d '{"type":"RESERVE_RESOURCES",
        "reserve_resources":{"agent_id":{"value":"'"$agent"'"},"resources":[{"type":"SCALAR",
        "name":"cpus","reservations":[{"type":"DYNAMIC","role":"ads"}],"scalar":{"value":1}}]}}' \
        "$(leader)api/v1"
fi

# reserve NAME CLIENTS: our rate, p50, p99 and processor time of one operation.
reserve() {
    if [ "$generator" = "holdfast bench" ]; then
        bench reserve --clients "$2" --seconds "$seconds" | take "$1" .rate=operations_per_second \
            .p50=p50_ms .p99=p99_ms .cpu=server_cpu_us .client=client_cpu_us .errors=errors
        return
    fi
    local before line after
    before=$(ticks)
    line=$(AGENT=$agent wrk -t1 -c"$2" -d"${seconds}s" --latency -s "$peers/reserve.lua" \
        "$(leader)api/v1" | grep '^ops=')
    after=$(ticks)
    echo "$line" | tr ' ' '\n' | tr -d ms | awk -F= -v name="$1" -v ticks=$((after - before)) '
        $1 == "op" {print name ".cpu holdfast " ticks * 10000 / $2}
        $1 == "op/" {print name ".rate holdfast " $2}
        $1 == "p50" || $1 == "p99" {print name "." $1 " holdfast " $2}
        $1 == "error" {print name ".errors holdfast " $2}' >>"$results"
}
# etcd NAME MODE CLIENTS CONNECTIONS: the same of etcd.
etcd_load() {
    [ -n "$with_etcd" ] || return
    "$bench_of_etcd" -pids "$(etcd_pids)" -mode "$2" -clients "$3" -conns "$4" -secs "$seconds" \
        -size 256 2>>"$work_dir/etcdbench.log" | tr ' ' '\n' | awk -F= -v name="$1" '
        {sub(/(ms|us)$/, "", $2)}
        $1 == "ops/s" {print name ".rate etcd " $2}
        $1 == "p50" || $1 == "p99" {print name "." $1 " etcd " $2}
        $1 == "srvCPU/op" {print name ".cpu etcd " $2}
        $1 == "cliCPU/op" {print name ".client etcd " $2}' >>"$results"
}
etcd_failover() {
    [ -n "$with_etcd" ] || return
    HB=100 EL=1000 "$bench_of_etcd" -mode failover -sig "$2" -n 2 \
        -restart "HB=100 EL=1000 PEERS_DIR=$PEERS_DIR bash $peers/etcd_cluster.sh start1 %d" \
        2>>"$work_dir/etcdbench.log" |
        sed -n "s/.*outage=\(.*\)ms/$1.gap etcd \1/p" >>"$results"
}

begin=$(date +%s)
echo "# $("$holdfast" --version), load by $generator, $(nproc) processors, $rounds rounds"
for round in $(seq "$rounds"); do
    echo "# round $round, $(($(date +%s) - begin)) s"
    if wants P1 || wants P5; then reserve P1 512; etcd_load P1 put 512 16; fi
    if wants P2; then reserve P2 64; etcd_load P2 put 64 8; fi
    if wants P4; then reserve P4 1; etcd_load P4 put 1 1; fi
    if wants P3; then
        # Whoever goes second pays for the snapshots of the first, so they take turns.
        for kept in $((round % 2 * 1750)) $((1750 - round % 2 * 1750)); do
            name=P3.empty; [ "$kept" = 0 ] || name=P3.full
            bench reserve --clients 64 --agents 2 --seconds "$seconds" --reservations "$kept" |
                take $name .rate=operations_per_second .errors=errors
        done
    fi
    if wants P7; then
        bench reserve --stream --transaction --batch 256 --clients 8 --agents 2 --seconds "$seconds" |
            take P7 .rate=operations_per_second .cpu=server_cpu_us .client=client_cpu_us .errors=errors
        bench reserve --stream --batch 256 --clients 8 --agents 2 --seconds "$seconds" |
            take P7.calls .rate=operations_per_second .cpu=server_cpu_us .errors=errors
        wants P1 || etcd_load P1 put 512 16
    fi
    if wants P8; then
        bench read --clients 64 --seconds "$seconds" | take P8 .rate=operations_per_second \
            .p50=p50_ms .p99=p99_ms .cpu=server_cpu_us .client=client_cpu_us .errors=errors
        etcd_load P8 get 64 8
    fi
    if wants F1; then
        bench failover --by kill --rounds "$kills" | take F1 .gap=gaps_ms .errors=failed
        etcd_failover F1 KILL
    fi
    if wants F2; then
        bench failover --by freeze --rounds 3 | take F2 .gap=gaps_ms .errors=failed
        etcd_failover F2 STOP
    fi
    if wants F3; then
        bench failover --by stop --rounds 3 | take F3.stop .gap=gaps_ms .errors=failed .retried=retried
        bench failover --by transfer --rounds 3 |
            take F3.transfer .gap=gaps_ms .errors=failed .retried=retried
    fi
done

python3 - "$results" "$only" <<'PY'
import statistics, sys

values = {}
for line in open(sys.argv[1]):
    name, side, value = line.split()
    values.setdefault((name, side), []).append(float(value))
only = sys.argv[2].split(",")


def median(name, side):
    found = values.get((name, side))
    return statistics.median(found) if found else None


def share(name, side, of_hundred):
    found = sorted(values.get((name, side), []))
    return found[max(0, -(-len(found) * of_hundred // 100) - 1)] if found else None


def shown(value, unit):
    if value is None:
        return "-"
    return f"{value:,.0f}{unit}" if abs(value) >= 1000 else f"{value:.3g}{unit}"


rows = []


def row(goal, what, ours, theirs, unit, must, bound, of_ratio=True):
    """`must` is '>=' or '<='; without a peer a bound on the ratio says nothing."""
    if goal not in only and not (goal == "P5" and "P1" in only):
        return
    ratio = ours / theirs if ours is not None and theirs else None
    judged = ratio if of_ratio else ours
    if judged is None:
        verdict = "-"
    else:
        verdict = "met" if (judged >= bound if must == ">=" else judged <= bound) else "MISSED"
    wanted = f"{must} {bound:g}" + ("x" if of_ratio else unit)
    peer = f"(none: {shown(theirs, unit)})" if goal == "P3" else shown(theirs, unit)
    rows.append([goal, what, shown(ours, unit), peer,
                 "-" if ratio is None else f"{ratio:.3f}x", wanted, verdict])


O, E = "holdfast", "etcd"
row("P1", "rate, 512 clients", median("P1.rate", O), median("P1.rate", E), "/s", ">=", 4)
row("P5", "server CPU/op, 512 clients", median("P1.cpu", O), median("P1.cpu", E), " us", "<=", 0.25)
row("P2", "rate, 64 clients", median("P2.rate", O), median("P2.rate", E), "/s", ">=", 4)
row("P2", "p99, 64 clients", median("P2.p99", O), median("P2.p99", E), " ms", "<=", 0.4)
row("P2", "server CPU/op, 64 clients", median("P2.cpu", O), median("P2.cpu", E), " us", "<=", 0.25)
full, empty = median("P3.full.rate", O), median("P3.empty.rate", O)
row("P3", "rate with 1,750 reservations", full, empty, "/s", ">=", 0.9)
row("P4", "p50, 1 client", median("P4.p50", O), median("P4.p50", E), " ms", "<=", 0.75)
row("P7", "reservations, transactions", median("P7.rate", O), median("P1.rate", E), "/s", ">=", 15)
row("P7", "reservations, single calls", median("P7.calls.rate", O), median("P1.rate", E), "/s", ">=", 15)
row("P8", "linearizable read, 64 clients", median("P8.rate", O), median("P8.rate", E), "/s", ">=", 4)
row("P8", "server CPU/op of it", median("P8.cpu", O), median("P8.cpu", E), " us", "<=", 0.3)
count = lambda name: len(values.get((name, O), []))
row("F1", f"kill -9, median of {count('F1.gap')}", median("F1.gap", O), median("F1.gap", E), " ms", "<=", 30, False)
row("F1", "kill -9, p99", share("F1.gap", O, 99), share("F1.gap", E, 99), " ms", "<=", 100, False)
row("F2", f"SIGSTOP, median of {count('F2.gap')}", median("F2.gap", O), median("F2.gap", E), " ms", "<=", 1)
for way in ["stop", "transfer"]:
    name = f"F3.{way}"
    row("F3", f"{way}, median gap of {count(name + '.gap')}", median(name + ".gap", O), None, " ms", "<=", 20, False)
    row("F3", f"{way}, longest gap", share(name + ".gap", O, 100), None, " ms", "<=", 20, False)
    failed = values.get((name + ".errors", O))
    row("F3", f"{way}, failed calls", sum(failed) if failed else None, None, "", "<=", 0, False)

headers = ["GOAL", "WHAT", "HOLDFAST", "ETCD", "RATIO", "MUST", ""]
widths = [max(len(r[n]) for r in [headers, *rows]) for n in range(len(headers))]
for r in [headers, *rows]:
    print("  ".join(cell.ljust(width) for cell, width in zip(r, widths)).rstrip())
for name in ["P1", "P2", "P4", "P7", "P8"]:
    clients = [median(name + ".client", side) for side in [O, E]]
    if any(clients):
        print(f"# {name}: client CPU/op {shown(clients[0], ' us')}, etcd's {shown(clients[1], ' us')}")
wrong = {n: sum(v) for (n, side), v in values.items() if n.endswith(".errors") and sum(v)}
if wrong:
    print(f"# calls that failed: {wrong}")
PY
status=$?
echo "# $(($(date +%s) - begin)) s"
exit $status
