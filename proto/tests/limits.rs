//! Every decoder rejects an oversized request by name and in memory proportional to its size, and
//! accepts large legitimate ones. This is a binary of its own because it measures the allocator.
#![expect(clippy::unwrap_used, reason = "helpers of tests are tests")]

use std::fmt::{Debug, Display};
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use peak_alloc::PeakAlloc;
use prost::encoding::{WireType, encode_key, encode_varint};
use prost::{Message, Name};
use proto::holdfast::agent::{
    AgentEnvelope, CheckResults, Register, TaskReport, Total, agent_envelope,
};
use proto::holdfast::operator::ExecuteRequest;
use proto::json::{self, ElementDecoder};
use proto::limits::Limit;
use proto::mesos::v1::{self, executor, master, scheduler};
use proto::{codec, recordio, zk};
use serde_json::{Value, json};

#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

/// Keeps other tests from allocating while one measures.
fn serialize_tests() -> MutexGuard<'static, ()> {
    static LOCK: Mutex<()> = Mutex::new(());
    LOCK.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Asserts that `decode` takes at most `factor` times the size of `input`.
#[track_caller]
fn with_memory_bound<T>(factor: usize, input: &[u8], decode: impl FnOnce(&[u8]) -> T) -> T {
    /// For the test harness, which runs on other threads.
    const SLACK: usize = 256 << 10;
    let before = MEMORY.current_usage();
    MEMORY.reset_peak_usage();
    let result = decode(input);
    let peak = MEMORY.peak_usage().saturating_sub(before);
    assert!(peak <= factor * input.len() + SLACK, "{peak} bytes for {} of input", input.len());
    result
}

#[track_caller]
fn assert_refused<T, E: Display>(result: Result<T, E>, expected: &str) {
    let Err(error) = result else { panic!("accepted; expected '{expected}'") };
    assert!(error.to_string().contains(expected), "'{error}' lacks '{expected}'");
}

/// `payload` inside the fields of `path`, outermost first.
fn nested(path: &[u32], payload: &[u8]) -> Vec<u8> {
    path.iter().rev().fold(payload.to_vec(), |payload, number| {
        let mut field = Vec::new();
        encode_key(*number, WireType::LengthDelimited, &mut field);
        encode_varint(payload.len() as u64, &mut field);
        field.extend(payload);
        field
    })
}

/// `count` empty entries in the list at the end of `path`.
fn empty_entries(path: &[u32], count: usize) -> Vec<u8> {
    let (list, parents) = path.split_last().unwrap();
    nested(parents, &nested(&[*list], &[]).repeat(count))
}

/// The list at `path` may have `limit.max()` entries and no more.
#[track_caller]
fn check_list<M: Message + Name + Default>(path: &[u32], limit: Limit, noun: &str) {
    let max = limit.max();
    let expected = format!("Found {} {noun} in the request; the limit is {max}.", max + 1);
    assert_refused(
        with_memory_bound(0, &empty_entries(path, max + 1), json::decode_binary::<M>),
        &expected,
    );
    let full = json::decode_binary::<M>(&empty_entries(path, max)).err();
    assert!(full.is_none_or(|error| !error.to_string().starts_with("Found")), "{path:?}");
}

#[test]
fn each_list_is_refused_above_its_limit_without_allocating() {
    let _guard = serialize_tests();
    check_list::<master::Call>(&[7, 2], Limit::Resources, "resources");
    check_list::<master::Call>(&[7, 2, 4, 1], Limit::RangesAndItems, "ranges and set items");
    check_list::<master::Call>(&[7, 2, 5, 1], Limit::RangesAndItems, "ranges and set items");
    check_list::<v1::Labels>(&[1], Limit::OtherEntries, "list entries");
    check_list::<master::Call>(&[6, 1], Limit::Roles, "roles");
    check_list::<master::Call>(&[12, 1], Limit::Machines, "machines");
    check_list::<master::call::UpdateQuota>(&[2], Limit::Roles, "roles");
    check_list::<scheduler::Call>(&[3, 1, 12], Limit::Roles, "roles");
    check_list::<scheduler::Call>(&[4, 1], Limit::AcceptedOffers, "accepted offers");
    check_list::<scheduler::Call>(&[4, 2], Limit::Operations, "operations");
    check_list::<scheduler::Call>(&[4, 2, 2, 1], Limit::Tasks, "tasks");
    check_list::<scheduler::Call>(&[5, 1], Limit::OtherEntries, "list entries");
    check_list::<scheduler::Call>(&[9, 1], Limit::OtherEntries, "list entries");
    check_list::<scheduler::Call>(&[3, 3, 1, 2, 1, 1], Limit::Constraints, "offer constraints");
    check_list::<executor::Call>(&[4, 1], Limit::Tasks, "tasks");
}

#[test]
fn regular_expressions_are_limited_in_number_and_length() {
    let _guard = serialize_tests();
    for predicate in ["text_matches", "text_not_matches"] {
        let decode = |count: usize, length: usize| {
            let constraint = json!({"selector": {"attribute_name": "rack"},
                "predicate": {predicate: {"regex": "a".repeat(length)}}});
            let groups = json!([{"attribute_constraints": vec![constraint; count]}]);
            let text = json!({"role_constraints": {"ads": {"groups": groups}}}).to_string();
            json::decode::<scheduler::OfferConstraints>(text.as_bytes())
        };
        assert!(decode(256, 1_024).is_ok());
        assert_refused(decode(257, 1), "257 regular expressions in the request; the limit is 256");
        assert_refused(decode(1, 1_025), "1025 bytes in one regular expression");
    }
}

#[test]
fn a_few_empty_entries_cannot_take_megabytes() {
    let _guard = serialize_tests();
    let operations = empty_entries(&[4, 2], Limit::Operations.max());
    let result = with_memory_bound(0, &operations, json::decode_binary::<scheduler::Call>);
    assert_refused(result, "bytes of memory; the limit for that size is");
}

#[test]
fn a_field_that_overruns_its_message_is_not_decoded() {
    let _guard = serialize_tests();
    // An ACCEPT whose length covers only the key and length of its one operation.
    let operation = empty_entries(&[2, 3, 1], 100_000);
    let wire = [&[(4 << 3) | 2, 4][..], &operation].concat();
    assert_refused(
        with_memory_bound(0, &wire, json::decode_binary::<scheduler::Call>),
        "Failed to parse",
    );
}

#[test]
fn naming_missing_fields_takes_little_memory() {
    let _guard = serialize_tests();
    // The same singular field over and over, and an agent id without its value.
    let repeated = [[8, 19].repeat(500_000), nested(&[7, 1], &[])].concat();
    assert_refused(
        with_memory_bound(2, &repeated, json::decode_binary::<master::Call>),
        "agent_id.value",
    );
    // A message in two parts at each of 90 levels.
    let deep = (0..90).fold(nested(&[1], &vec![b'c'; 500_000]), |inner, _| {
        [nested(&[2], &[]), nested(&[2], &inner)].concat()
    });
    assert_refused(
        with_memory_bound(4, &deep, json::decode_binary::<v1::ContainerId>),
        "Missing required",
    );
}

fn json_list(before: &str, entry: &str, count: usize, after: &str) -> Vec<u8> {
    format!("{before}[{}]{after}", vec![entry; count].join(",")).into_bytes()
}

#[test]
fn json_bodies_are_refused_in_proportionate_memory() {
    let _guard = serialize_tests();
    let call =
        |entry, count| json_list(r#"{"reserve_resources":{"resources":"#, entry, count, "}}");
    let decode = json::decode::<master::Call>;
    let too_many = "JSON values in the request; the limit is 1048576";
    assert_refused(with_memory_bound(0, &call("{}", 2_000_000), decode), too_many);
    assert_refused(with_memory_bound(0, &call("[[0]]", 400_000), decode), too_many);
    assert_refused(with_memory_bound(32, &call("{}", 200_000), decode), "200000 resources");

    let list = |body: &[u8]| {
        let decoded = ElementDecoder::new(body.len()).decode_list(body, Limit::Resources);
        decoded.map(|_: Vec<v1::Resource>| ()).map_err(|(_, error)| error)
    };
    assert_refused(with_memory_bound(0, &json_list("", r#"{"":0}"#, 600_000, ""), list), too_many);
    assert_refused(
        with_memory_bound(32, &json_list("", r#"{"":0}"#, 100_000, ""), list),
        "100000 resources",
    );
    // The elements of a list share the limits.
    let items = String::from_utf8(json_list("", r#""i""#, 40_000, "")).unwrap();
    let set = format!(r#"{{"name":"s","type":"SET","set":{{"item":{items}}}}}"#);
    assert_refused(list(&json_list("", &set, 2, "")), "80000 ranges and set items");
}

#[track_caller]
fn check_stream<M: Message + Name + Default + Debug>(path: &[u32]) {
    let wire = Bytes::from(empty_entries(path, 2_000_000));
    let status = with_memory_bound(0, &wire, |_| codec::decode::<M>(wire.clone())).unwrap_err();
    assert_eq!(status.code(), tonic::Code::ResourceExhausted, "{status}");
    assert!(status.message().contains("the limit for that size is"), "{status}");
}

#[test]
fn grpc_messages_of_empty_entries_are_refused_without_allocating() {
    let _guard = serialize_tests();
    check_stream::<AgentEnvelope>(&[4, 2]);
    check_stream::<AgentEnvelope>(&[1, 11]);
    check_stream::<AgentEnvelope>(&[6, 1]);
    check_stream::<ExecuteRequest>(&[1]);
    check_stream::<ExecuteRequest>(&[1, 3, 1]);
}

fn cpus() -> Value {
    json!({"name": "cpus", "type": "SCALAR", "scalar": {"value": 1}})
}

fn from_json<M: Message + Name + Default>(value: &Value) -> M {
    json::decode(value.to_string().as_bytes()).unwrap()
}

#[test]
fn an_agent_may_report_100_000_reservations_or_tasks() {
    let _guard = serialize_tests();
    let mut reserved = cpus();
    reserved["reservations"] = json!([{"type": "DYNAMIC", "role": "r"}]);
    let total = Total { applied_seq: 1, resources: vec![from_json(&reserved); 100_000] };
    let acknowledged = Some(CheckResults { healthy: Some(true), passes_check: Some(true) });
    let task = TaskReport { framework_id: "f".into(), task_id: "t".into(), state: 1, acknowledged };
    let register = Register { tasks: vec![task; 100_000], ..Register::default() };
    for message in
        [agent_envelope::Message::Total(total), agent_envelope::Message::Register(register)]
    {
        let sent = AgentEnvelope { message: Some(message) };
        assert!(codec::decode::<AgentEnvelope>(sent.encode_to_vec().into()).unwrap() == sent);
    }
}

#[test]
fn a_framework_may_reconcile_100_000_tasks_and_launch_4_096() {
    let _guard = serialize_tests();
    let agent_id = json!({"value": "kujwiq3orafhw3rapke-S0"});
    let task = json!({"task_id": {"value": "t1"}, "agent_id": agent_id}).to_string();
    let reconcile = json_list(r#"{"reconcile":{"tasks":"#, &task, 100_000, "}}");
    let task = json!({"name": "t", "task_id": {"value": "t1"}, "agent_id": agent_id,
        "resources": [cpus()], "command": {"value": "true"}});
    let launch = json!({"type": "LAUNCH", "launch": {"task_infos": [task]}}).to_string();
    let accept = json_list(r#"{"accept":{"operations":"#, &launch, 4_096, "}}");
    for body in [reconcile, accept] {
        let call: scheduler::Call = json::decode(&body).unwrap();
        assert!(json::decode_binary::<scheduler::Call>(&call.encode_to_vec()).unwrap() == call);
    }
}

#[test]
fn announced_lengths_reserve_no_memory() {
    let _guard = serialize_tests();
    let records = |bytes: &[u8]| recordio::Decoder::new(1 << 30).push(bytes);
    assert_eq!(with_memory_bound(0, b"1000000000\nx", records), Ok(Vec::new()));
    assert_refused(with_memory_bound(0, b"2000000000\nx", records), "longer than 1073741824");

    // ZooKeeper's SetWatches with a count of 2^31 - 1 paths, of which 4,000 are there.
    let head = [-8, 101, 0, 0, i32::MAX].map(i32::to_be_bytes).concat();
    let watches = [head, vec![0; 16_000]].concat();
    assert_refused(with_memory_bound(12, &watches, zk::Call::decode), "ends too early");
}
