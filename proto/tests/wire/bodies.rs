//! Checks that no request body causes a panic in decoding, conversion or encoding.

use std::fmt::Debug;

use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::Union;
use prost::Name;
use proto::convert::task::{LaunchContext, RequestedTask};
use proto::convert::{self, framework, maintenance, operation, quota, resource, status};
use proto::json::{decode, decode_binary, encode};
use proto::mesos::v1::{self, agent, executor, master, scheduler};
use test_support::damage::{bounded, config, damaged};

use crate::arbitrary;

/// Two operator and two scheduler calls, which pass more validation than generated ones.
const CALLS: [&str; 4] = [
    r#"{"type":"RESERVE_RESOURCES","reserve_resources":{"agent_id":{"value":"a-S0"},"resources":[
        {"name":"ports","type":"RANGES","ranges":{"range":[{"begin":1,"end":9}]},"reservations":[
        {"type":"DYNAMIC","role":"a/b","labels":{"labels":[{"key":"k","value":"\u00e9"}]}}]}]}}"#,
    r#"{"type":"GROW_VOLUME","grow_volume":{"agent_id":{"value":"a-S0"},"volume":{"name":"disk",
        "type":"SCALAR","scalar":{"value":1.5e2},"disk":{"persistence":{"id":"v"},"volume":{
        "container_path":"d","mode":"RW"}}},"addition":{"name":"disk","type":"SCALAR",
        "scalar":{"value":"Infinity"}}}}"#,
    r#"{"type":"SUBSCRIBE","subscribe":{"framework_info":{"user":"u","name":"n","roles":["r"],
        "capabilities":[{"type":"MULTI_ROLE"}],"failover_timeout":1e9}}}"#,
    r#"{"type":"ACCEPT","framework_id":{"value":"f"},"accept":{"offer_ids":[{"value":"o"}],
        "operations":[{"type":"LAUNCH","launch":{"task_infos":[{"name":"t","task_id":{"value":"t"},
        "agent_id":{"value":"a"},"data":"aGk=","command":{"value":"true"}}]}}],"filters":{
        "refuse_seconds":5}}}"#,
];

#[derive(Debug, Clone, Copy)]
enum Encoding {
    Json,
    Protobuf,
}

/// A message type, and the conversions to run after decoding it.
trait Convertible: Name + Default + Debug + 'static {
    fn convert(self) {}
}

impl Convertible for agent::Call {}
impl Convertible for executor::Call {}
impl Convertible for scheduler::Call {}

impl Convertible for master::Call {
    fn convert(self) {
        drop(operation::from_call(self));
    }
}

impl Convertible for scheduler::call::Accept {
    fn convert(self) {
        let _duration = convert::scheduler::refuse_duration(self.filters.as_ref());
        self.operations.into_iter().map(operation::from_wire).for_each(drop);
    }
}

impl Convertible for v1::Resource {
    fn convert(self) {
        drop(resource::from_wire(self));
    }
}

impl Convertible for v1::FrameworkInfo {
    fn convert(self) {
        drop(framework::from_wire(self, None));
    }
}

impl Convertible for v1::TaskInfo {
    fn convert(self) {
        let context = LaunchContext {
            framework_id: &"a".parse().unwrap(),
            agent_id: &"a".parse().unwrap(),
            role: &"a".parse().unwrap(),
        };
        drop(RequestedTask::from_wire(self, &context).map(|task| task.check(&context)));
    }
}

impl Convertible for v1::TaskStatus {
    fn convert(self) {
        drop(status::from_wire(self));
    }
}

impl Convertible for v1::quota::QuotaConfig {
    fn convert(self) {
        drop(quota::config_from_wire(&self));
    }
}

impl Convertible for v1::maintenance::Schedule {
    fn convert(self) {
        drop(maintenance::schedule_from_wire(&self));
    }
}

/// A request body and its decoder.
type Case = (Vec<u8>, fn(&[u8], Encoding));

fn read<M: Convertible>(body: &[u8], encoding: Encoding) {
    let message: Option<M> = match encoding {
        Encoding::Json => decode(body).ok(),
        Encoding::Protobuf => decode_binary(body).ok(),
    };
    if let Some(message) = message {
        serde_json::from_slice::<serde::de::IgnoredAny>(&encode(&message)).unwrap();
        message.convert();
    }
}

/// Generates these messages, intact or corrupted.
fn cases<M: Convertible>(
    texts: impl Strategy<Value = Vec<u8>> + 'static,
    encoding: Encoding,
) -> BoxedStrategy<Case> {
    let bodies = texts.prop_map(move |text| match encoding {
        Encoding::Json => text,
        Encoding::Protobuf => decode::<M>(&text).unwrap().encode_to_vec(),
    });
    bodies
        .prop_flat_map(|body| prop_oneof![1 => Just(body.clone()), 2 => damaged(vec![body])])
        .prop_map(|body| -> Case { (body, read::<M>) })
        .boxed()
}

fn generated<M: Convertible>(encoding: Encoding) -> BoxedStrategy<Case> {
    cases::<M>(arbitrary::text::<M>(), encoding)
}

fn all(encoding: Encoding) -> impl Strategy<Value = Case> {
    let known = |calls: &[&'static str]| select(calls.to_vec()).prop_map(Vec::from);
    Union::new([
        cases::<master::Call>(known(&CALLS[..2]), encoding),
        cases::<scheduler::Call>(known(&CALLS[2..]), encoding),
        generated::<master::Call>(encoding),
        generated::<agent::Call>(encoding),
        generated::<scheduler::Call>(encoding),
        generated::<executor::Call>(encoding),
        generated::<scheduler::call::Accept>(encoding),
        generated::<v1::Resource>(encoding),
        generated::<v1::FrameworkInfo>(encoding),
        generated::<v1::TaskInfo>(encoding),
        generated::<v1::TaskStatus>(encoding),
        generated::<v1::quota::QuotaConfig>(encoding),
        generated::<v1::maintenance::Schedule>(encoding),
    ])
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn in_json((body, read) in all(Encoding::Json)) {
        bounded(|| read(&body, Encoding::Json));
    }

    #[test]
    fn in_protobuf((body, read) in all(Encoding::Protobuf)) {
        bounded(|| read(&body, Encoding::Protobuf));
    }
}
