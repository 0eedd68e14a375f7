//! Checks that wording does not reach the replicated bytes, and pins the frozen sentences.

use master_state::command::level;
use master_state::command::message::{Code, IS_REWORDED, Message, frozen};
use master_state::{CommandKind, Moment, State, codec};
use resources::types::id::LogIndex;
use resources::types::time::Timestamp;

use crate::lines;
use crate::rig::Log;

/// A log that puts a message in each kind of response and record. The lines with `>` display one.
const LOG: [&str; 22] = [
    "form c",
    "register w1 declares=cpus:8;disk:100",
    "register w2 declares=cpus:8;disk:100",
    "subscribe f1 roles=ads",
    "subscribe f2 roles=ads",
    "transact 1-1 c-S0 reserve disk:10@ads | c-S0 create disk:10@ads#v1",
    "accept 1-2 c-0000 c-S0 ads cpus:1 | launch t1 cpus:1",
    "accept 1-3 c-0001 c-S0 ads cpus:1 | launch t2 cpus:1",
    "confirm c-S0 4",
    ">reserve c-S0 1-4 cpus:0@ads key=k1",
    ">transact 1-5 c-S0 reserve cpus:0@ads",
    ">move ads/v1 c-S0 c-S0",
    ">confirm c-S0 9",
    ">weigh ads:2",
    ">quota ads | ads",
    ">maintain h1 h1 from=1000",
    "move ads/v1 c-S0 c-S1",
    "confirm c-S1 1 1!full",
    "advance-move 1",
    ">remove c-0001",
    "reserve c-S0 1-6 cpus:1@ads",
    ">mark-gone c-S0",
];

/// Returns the bytes that masters hash: each response, and the snapshot after it.
fn replicated_bytes(level: u32, is_reworded: bool) -> Vec<Vec<u8>> {
    IS_REWORDED.set(is_reworded);
    let mut log = Log { state: State::default(), index: 0 };
    log.apply(CommandKind::RaiseLevel { level });
    let (mut state, mut bytes) = (log.state, Vec::new());
    let check = |text: String| {
        let is_expected = is_reworded && level >= level::MESSAGE_CODES;
        assert_eq!(text.contains("another sentence"), is_expected, "{text}");
    };
    for (line, index) in LOG.iter().zip(1..) {
        let at = Timestamp::from_nanos(index);
        let now = Moment { index: LogIndex(index), clock: at, wall: at };
        let (response, effects) = state.apply(now, &lines::command(line.trim_start_matches('>')));
        if line.starts_with('>') {
            check(format!("{response} {effects:?}"));
        }
        bytes.push(msgpack::encode(&response));
        bytes.extend(codec::chunks(&state.snapshot()));
    }
    let state = codec::from_chunks(codec::chunks(&state.snapshot())).unwrap();
    check(state.moves().next().unwrap().to_string());
    check(state.operation(&"1-6".parse().unwrap()).unwrap().to_string());
    for framework in state.frameworks().chain(state.completed_frameworks()) {
        let task = framework.completed_tasks.values().next().unwrap();
        check(task.owned_status().unwrap().message.unwrap());
    }
    bytes
}

#[test]
fn builds_with_different_wording_replicate_the_same_bytes() {
    for level in [level::MESSAGE_CODES - 1, level::MESSAGE_CODES] {
        assert!(replicated_bytes(level, true) == replicated_bytes(level, false), "level {level}");
    }
}

fn samples() -> String {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/testscripts/compat/messages.txt");
    std::fs::read_to_string(path).unwrap()
}

#[test]
fn frozen_sentences_are_unchanged() {
    let (samples, mut values, mut changed) = (samples(), Vec::new(), Vec::new());
    for line in samples.lines().filter(|line| !line.starts_with('#')) {
        let (sample, pinned) = line.split_once(" => ").unwrap_or((line, ""));
        if sample.starts_with('$') {
            values.push((sample, pinned));
            continue;
        }
        let json = values.iter().fold(sample.to_owned(), |it, (name, to)| it.replace(name, to));
        let message = Message::from(serde_json::from_str::<Code>(&json).expect(sample));
        assert!(!message.to_string().is_empty(), "{sample} has no sentence");
        let stored = msgpack::encode(&message);
        assert_eq!(msgpack::decode::<Message>(&stored).expect(sample), message);
        let found = match message.code() {
            Some(Code::Redefined(old, new)) => frozen::differences(old, new).join("; "),
            Some(_) | None => message.frozen().unwrap_or_default(),
        };
        if found != pinned {
            changed.push(format!("{sample} => {found}"));
        }
    }
    assert!(changed.is_empty(), "keep the old sentences in frozen.rs:\n{}", changed.join("\n"));
}

#[test]
fn every_code_has_a_sample() {
    // Serde lists all variants in its error.
    let error = serde_json::from_str::<Code>(r#""?""#).unwrap_err().to_string();
    for name in error.split_once("expected one of").unwrap().1.split('`').skip(1).step_by(2) {
        let is_sample = |line: &str| line.split('"').nth(1) == Some(name);
        assert!(samples().lines().any(is_sample), "messages.txt lacks {name}");
    }
}
