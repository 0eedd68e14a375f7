//! Checks that log entries and snapshots from older builds still decode to the same values. A new
//! variant adds a line here; an existing line never changes. `HOLDFAST_RECORD=1` writes only
//! missing files.

use std::fs;
use std::path::{Path, PathBuf};

use master_state::codec;
use master_state::command::{Command, SourceAddr};
use master_state::{Moment, State};
use resources::types::id::LogIndex;
use resources::types::time::Timestamp;

/// The basic commands, in the notation of the state scripts.
const COMMANDS: [&str; 10] = [
    "form c",
    "lead 1 127.0.0.1:5050 2",
    "register w1 declares=cpus:4;ports:[1-9,20-30];disk:100%mount:/m1;disk:50@=eng",
    "reserve c-S0 2-1 cpus:2@ads~ops;disk:10@=eng@eng/web~ops as=ops",
    "create c-S0 2-2 disk:10@=eng@eng/web~ops#v1",
    "destroy c-S0 2-3 disk:10@=eng@eng/web~ops#v1",
    "unreserve c-S0 2-4 cpus:1@ads~ops",
    "confirm c-S0 3 2!mkdir:_No_space_left",
    "diverge c-S0 foreign=cpus:1@web missing=disk:10@ads#v2",
    "register w2 declares=cpus:1 fence=c/1/2 id=c-S7 applied=3 settled=2:2-1,3:2-2!no boot=4",
];

fn command(text: &str) -> Command {
    Command { source: SourceAddr("127.0.0.1:40000".into()), ..super::lines::command(text) }
}

fn golden(name: &str, encode: impl FnOnce() -> Vec<u8>) -> Vec<u8> {
    let path: PathBuf = Path::new(env!("CARGO_MANIFEST_DIR")).join("testscripts/compat").join(name);
    if !path.exists() && std::env::var_os("HOLDFAST_RECORD").is_some() {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, encode()).unwrap();
    }
    fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Resizing, keys, preconditions and transactions. The file numbers continue from `COMMANDS`.
const EXTENDED_COMMANDS: [&str; 5] = [
    "grow c-S0 3-1 disk:10@=eng@eng/web~ops#v1 by=disk:1@=eng@eng/web~ops",
    "shrink c-S0 3-2 disk:11@=eng@eng/web~ops#v1 by=0.5",
    "reserve c-S1 3-3 cpus:1@ads~ops^x=1 as=ops key=k1 if=c-S0:7,c-S1:10",
    "transact 3-4 c-S1 reserve cpus:0.5@ads | c-S1 unreserve cpus:0.5@ads key=k2",
    "unreserve c-S1 3-5 cpus:7@web as=ops key=k3",
];

/// Frameworks and tasks.
const FRAMEWORKS: [&str; 13] = [
    "subscribe f1 roles=ads,web suppressed=web user=alice principal=ops timeout=60 \
     caps=PARTITION_AWARE,SHARED_RESOURCES checkpoint=yes says=wire",
    "subscribe f2 id=c-0007",
    "update c-0000 f1 roles=ads user=alice principal=ops checkpoint=yes",
    "suppress c-0000 roles=ads",
    "disconnect c-0000@1 c-0007@2 grace=600",
    "remove c-0000 epoch=1 deadline=700",
    "accept 4-1 c-0000 c-S1 ads cpus:4;disk:50 | reserve disk:50@ads id=r1 | refuse no id=r2 \
     | launch t1 cpus:1 | launch t2 cpus:1 by=e1/cpus:0.5 refused=not_as_root \
     | group e2/cpus:0.5 t3 cpus:0.5 t4 cpus:0.5",
    "kill c-0000 t1 grace=5",
    "status c-S1 c-0000 t1 TASK_RUNNING uuid=1f latest=TASK_FINISHED",
    "exited c-S1 c-0000 e2 256",
    "acknowledge c-0000 t1 uuid=1f",
    "settle c-0000 r1 uuid=1f",
    "register w1 declares=cpus:4 applied=2 tasks=c-0000/t1:TASK_RUNNING executors=c-0000/e2",
];

/// The agent lifecycle.
const AGENTS: [&str; 9] = [
    "depart c-S0@80 c-S1@90",
    "return c-S0 epoch=3",
    "mark-unreachable c-S1 epoch=1 since=5 deadline=90",
    "unregister c-S0",
    "mark-gone c-S0 as=ops",
    "deactivate c-S0",
    "reactivate c-S0",
    "drain c-S0 grace=30 then=gone as=ops",
    "complete-drain c-S0",
];

#[test]
fn commands_of_version_1() {
    let all = COMMANDS.iter().chain(&EXTENDED_COMMANDS).chain(&FRAMEWORKS).chain(&AGENTS);
    check_commands("command-1", all);
}

fn check_commands<'a>(series: &str, commands: impl Iterator<Item = &'a &'a str>) {
    for (index, text) in commands.enumerate() {
        let command = command(text);
        let name = format!("{series}-{index}.msgpack");
        let bytes = golden(&name, || msgpack::encode(&command));
        let decoded: Command = msgpack::decode(&bytes).unwrap();
        assert_eq!(decoded, command, "{name}");
        assert_eq!(msgpack::encode(&command), bytes, "{name}");
    }
}

/// Cluster-wide rules.
const RULES: [&str; 7] = [
    "quota ads guarantee=cpus:1.5;mem:512 limit=cpus:2;mem:0 | web as=ops key=k4",
    "quota ads guarantee=cpus:1 limit=cpus:1 force=yes prior=without",
    "quota ads prior=with",
    "weigh ads:2.5 *:0.0000015 as=ops",
    "maintain h1 10.0.0.1 from=1000 for=500 | h2 from=2000 key=k5",
    "down h1 10.0.0.1",
    "up h1",
];

#[test]
fn rules_of_version_1() {
    check_commands("rule-1", RULES.iter());
}

/// Agent reconciliation, and a restore from a backup.
const RECONCILED: [&str; 3] = [
    "diverge c-S0 foreign=cpus:1@web missing=disk:10@ads#v2 applied=7 holds=cpus:4",
    "reconcile c-S0 applied=7 holds=cpus:4 adopt=cpus:1@web forget=disk:10@ads \
     recreate=disk:10@ads#v2 as=ops",
    "incarnation 2",
];

#[test]
fn reconciling_commands_of_version_1() {
    check_commands("reconciled-1", RECONCILED.iter());
}

/// The command that raises the feature level.
#[test]
fn levels_of_version_1() {
    check_commands("level-1", ["raise 2"].iter());
}

/// Covers a regressed agent with recorded differences, and one that has not yet learned of its
/// reconciliation.
#[test]
fn snapshot_with_differences() {
    let commands = [
        "form c",
        "register w1 declares=cpus:4",
        "reserve c-S0 1-1 cpus:1@ads",
        "confirm c-S0 1",
        "register w1 declares=cpus:4 boot=2 id=c-S0",
        "diverge c-S0 foreign=cpus:1 missing=cpus:1@ads holds=cpus:4",
        "register w2 declares=cpus:4",
        "reserve c-S1 1-2 cpus:1@ads",
        "confirm c-S1 1",
        "register w2 declares=cpus:4 boot=2 id=c-S1",
        "diverge c-S1 foreign=cpus:1 missing=cpus:1@ads holds=cpus:4",
        "reconcile c-S1 holds=cpus:4 adopt=cpus:1 forget=cpus:1@ads",
    ];
    check_snapshot("snapshot-1-differences.msgpack", &commands);
}

const FORGOTTEN: [&str; 1] = ["forget c-S0@4 c-S1@5"];

#[test]
fn agent_gc_commands_of_version_1() {
    check_commands("forgotten-1", FORGOTTEN.iter());
}

/// Covers two garbage-collected agents, one of which had orders.
#[test]
fn snapshot_with_forgotten_agents() {
    let commands = [
        "form c",
        "register w1 declares=cpus:4",
        "register w2 declares=cpus:4",
        "reserve c-S0 1-1 cpus:1@ads",
        "unreserve c-S0 1-2 cpus:1@ads",
        "confirm c-S0 2",
        "unregister c-S0",
        "unregister c-S1",
        "forget c-S0@7 c-S1@8",
    ];
    check_snapshot("snapshot-1-forgotten.msgpack", &commands);
}

/// Agents that are bound to principals, one of them forgotten.
#[test]
fn agent_principals_of_version_1() {
    let binding =
        ["bind-agent c-S0 alice", "set-agent-principal c-S1 bob", "set-agent-principal c-S2"];
    check_commands("agent-principal-1", binding.iter());
    let agents = ["w1", "w2", "w3"].map(|name| format!("register {name} declares=cpus:4"));
    let mut commands = vec!["form c", "raise 10"];
    commands.extend(agents.iter().map(String::as_str).chain(binding));
    commands.extend(["unregister c-S1", "forget c-S1@9"]);
    check_snapshot("snapshot-1-agent-principals.msgpack", &commands);
}

/// Safeguards, the role guard, leases and purges.
const OWNERSHIP: [&str; 10] = [
    "safeguard c-S0 protect disk:10@ads#v1",
    "safeguard c-S0 trash disk:10@ads#v2 for=60 as=ops",
    "empty c-S0 1-3 ads/v2 until=1",
    "guard ads",
    "renew c-S0 cpus:1@ci^holdfast.ttl=1h",
    "purge role ads as=ops key=k1",
    "purge framework c-0000",
    "purge label env:test team",
    "cancel 2",
    "reclaim c-S0 1-4",
];

#[test]
fn ownership_of_version_1() {
    check_commands("command-tenure-1", OWNERSHIP.iter());
    let setup = [
        "form c",
        "raise 5",
        "register w1 declares=cpus:4;disk:100",
        "subscribe f1 roles=ads",
        "accept 1-1 c-0000 c-S0 ads disk:30 | reserve disk:30@ads \
         | create disk:10@ads#v1;disk:10@ads#v2;disk:10@ads#v3",
        "reserve c-S0 1-2 cpus:1@ci^holdfast.ttl=1h",
        "confirm c-S0 3",
    ];
    check_snapshot("snapshot-1-tenure.msgpack", &[&setup[..], &OWNERSHIP].concat());
}

/// Membership changes.
const MEMBERS: [&str; 7] = [
    "server add 4 h4:6050 as=ops key=k1",
    "server done 1",
    "server promote 4",
    "server silent 2 4",
    "server replace 1 5 h5:6050",
    "server remove 2",
    "server transfer 3",
];

#[test]
fn members_of_version_1() {
    check_commands("command-members-1", MEMBERS.iter());
    let setup = ["form c", "lead 1 h1:5050 2", "raise 6"];
    check_snapshot("snapshot-1-members.msgpack", &[&setup[..], &MEMBERS].concat());
}

/// Applies the commands to an empty state and compares its snapshot with the golden file.
fn check_snapshot(name: &str, commands: &[&str]) {
    let mut state = State::default();
    for (text, index) in commands.iter().zip(1..) {
        let at = Timestamp::from_nanos(index * 1_000_000_000);
        let now = Moment { index: LogIndex(index), clock: at, wall: at };
        state.apply(now, &command(text));
    }
    let encode = || codec::chunks(&state.snapshot()).flatten().collect();
    let bytes = golden(name, encode);
    assert_eq!(codec::from_chunks(std::iter::once(bytes.clone())).unwrap(), state);
    // Encoding must be deterministic, because replicas compare the bytes.
    assert_eq!(encode(), bytes);
}

#[test]
fn snapshot_of_version_1() {
    check_snapshot("snapshot-1.msgpack", &COMMANDS);
}

/// Covers a pending transaction, and the keys of accepted and rejected commands.
#[test]
fn snapshot_with_transactions_and_keys() {
    let commands = [
        "form c",
        "register w1 declares=cpus:4;disk:100",
        "transact 1-1 c-S0 reserve disk:80@ads | c-S0 create disk:64@ads#v1 key=k1",
        "reserve c-S0 1-2 cpus:2@ads~ops as=ops key=k1",
        "reserve c-S0 1-3 cpus:3@ads~ops as=ops key=k2",
        "transact 1-4 c-S0 reserve cpus:1@web | c-S0 unreserve cpus:9@web key=k3",
        "confirm c-S0 2 2!mkdir:_No_space_left",
    ];
    check_snapshot("snapshot-1-keys.msgpack", &commands);
}

/// Covers live and removed frameworks, tasks in each state, executors, and acknowledged and
/// unacknowledged operations.
#[test]
fn snapshot_with_frameworks() {
    let commands = [
        "form c",
        "register w1 declares=cpus:8;disk:100",
        "subscribe f1 roles=ads timeout=60 caps=PARTITION_AWARE says=wire",
        "subscribe f2 roles=ads",
        "subscribe f3 id=their-0001 roles=web suppressed=web",
        "accept 1-1 c-0000 c-S0 ads cpus:8;disk:100 | reserve disk:50@ads id=r | create \
         disk:20@ads#v1 id=v | create disk:20@ads#v2 id=w | launch t1 cpus:1;disk:20@ads#v1 \
         | launch t2 cpus:1 by=e1/cpus:0.5 | launch t3 cpus:1 | launch t4 cpus:1",
        "accept 1-2 c-0001 c-S0 ads cpus:2 | reserve cpus:1@ads id=r | launch t1 cpus:1",
        "confirm c-S0 3 3!mkdir:_No_space_left",
        "status c-S0 c-0000 t1 TASK_RUNNING uuid=1 latest=TASK_FINISHED",
        "status c-S0 c-0000 t3 TASK_FAILED uuid=2",
        "acknowledge c-0000 t3 uuid=2",
        "kill c-0000 t2 grace=5",
        "settle c-0000 r uuid=0388c9575a938d55a8650972e4cc6719",
        "disconnect c-0000@1",
        "remove c-0001",
    ];
    check_snapshot("snapshot-1-frameworks.msgpack", &commands);
}

/// Quota and weights.
#[test]
fn snapshot_with_rules() {
    let commands = [
        "form c",
        "register w1 declares=cpus:8;disk:100",
        "quota ads guarantee=cpus:1.5 limit=cpus:2;mem:0 | web guarantee=cpus:1 key=k1",
        "weigh ads:2.5 *:0.0000015",
    ];
    check_snapshot("snapshot-1-rules.msgpack", &commands);
}

/// Covers agents in each presence and activation state, and a gone agent with its resources.
#[test]
fn snapshot_with_agent_lifecycle() {
    let commands = [
        "form c",
        "register w1 declares=cpus:8;disk:100",
        "register w2 declares=cpus:1",
        "register w3 declares=cpus:1",
        "register w4 declares=cpus:1",
        "register w5 declares=cpus:1;disk:10",
        "subscribe f1 roles=ads timeout=60",
        "accept 1-1 c-0000 c-S0 ads cpus:8;disk:100 | reserve disk:50@ads id=r | launch t1 cpus:1",
        "reserve c-S4 1-2 disk:5@ads",
        "create c-S4 1-3 disk:5@ads#v1",
        "depart c-S0@80 c-S1@90",
        "return c-S1 epoch=1",
        "depart c-S1@95",
        "mark-unreachable c-S0 epoch=1 since=11 deadline=80",
        "unregister c-S2",
        "drain c-S0 grace=30 then=gone",
        "deactivate c-S1",
        "drain c-S3",
        "complete-drain c-S3",
        "mark-gone c-S4",
    ];
    check_snapshot("snapshot-1-agents.msgpack", &commands);
}

/// Covers draining machines and one that is down.
#[test]
fn snapshot_with_maintenance() {
    let commands = ["form c", "maintain h1 h2 from=1000 for=500 | h3 from=2000", "down h1"];
    check_snapshot("snapshot-1-maintenance.msgpack", &commands);
}
