//! Checks that streamed responses equal those built as one message.

use prost::Name;
use proto::mesos::v1::master::event::{self, Subscribed};

use super::*;
use crate::api::render::offers::Offers;
use crate::api::render::read_context::{Reachability, ReadContext};
use crate::api::render::unversioned::tests::frameworks::many_tasks;
use crate::api::render::unversioned::tests::view;
use crate::api::render::v1_messages::tasks::task;
use crate::auth::{Acls, Authorizer};

/// Builds the state as one message, as the reference.
pub(crate) fn get_state(context: &ReadContext<'_>) -> GetState {
    let mut tasks = GetTasks::default();
    for framework in context.frameworks() {
        tasks.tasks.extend(context.tasks(framework, Reachability::Reachable).map(task));
        tasks
            .unreachable_tasks
            .extend(context.tasks(framework, Reachability::Unreachable).map(task));
        tasks.completed_tasks.extend(context.completed_tasks(framework).map(task));
    }
    for framework in context.completed_frameworks() {
        let known = context.known_tasks(framework);
        tasks.completed_tasks.extend(known.chain(context.completed_tasks(framework)).map(task));
    }
    let all = || context.view.state.counted_agents();
    let recovered = all().filter(|agent| !context.view.has_registered(&agent.id));
    let usage = Usage::of(&context.view.state);
    GetState {
        get_tasks: Some(tasks),
        get_executors: Some(frameworks::get_executors(context, &usage)),
        get_frameworks: Some(frameworks::get(context, &usage)),
        get_agents: Some(GetAgents {
            agents: all().map(|agent| agents::agent(context, agent).message()).collect(),
            recovered_agents: recovered
                .map(|it| agents::info(it, &context.viewer).message())
                .collect(),
        }),
    }
}

/// Asserts equality: byte for byte in JSON, field for field in protobuf.
fn assert_same<M>(render: impl Fn(Media) -> StreamedBody, expected: &M)
where
    M: Name + Default + PartialEq + std::fmt::Debug,
{
    let text = |bytes| String::from_utf8(bytes).unwrap();
    assert_eq!(text(render(Media::Json).into_bytes()), text(encode_response(expected)));
    assert_eq!(M::decode(&*render(Media::Protobuf).into_bytes()).unwrap(), *expected);
}

#[test]
fn streamed_responses_match_the_reference() {
    let without_eve = r#"{"view_tasks": [
        {"principals": {"type": "ANY"}, "users": {"values": ["bob"]}},
        {"principals": {"type": "ANY"}, "users": {"type": "NONE"}}]}"#;
    let [running, unreachable, removed] = many_tasks();
    for (view, rules, counts) in [
        (view(), "{}", [0, 0, 0]),
        (running.clone(), "{}", [600, 0, 0]),
        (running, without_eve, [500, 0, 0]),
        (unreachable.clone(), "{}", [0, 600, 0]),
        (unreachable, without_eve, [0, 500, 0]),
        (removed, without_eve, [0, 0, 500]),
    ] {
        let authorizer = Authorizer::new(Acls::parse(rules).unwrap());
        let source =
            OwnedReadContext { view, offers: Offers::default(), authorizer, principal: None };
        let (reference, source) = (get_state(&source.context()), &Arc::new(source));
        let GetState { get_tasks, get_agents, .. } = reference.clone();
        let lists = get_tasks.as_ref().unwrap();
        let lists = [&lists.tasks, &lists.unreachable_tasks, &lists.completed_tasks];
        assert_eq!(lists.map(Vec::len), counts);
        assert_same(
            |media| tasks(source, media),
            &Message { get_tasks, ..response_of(Type::GetTasks) },
        );
        assert_same(
            |media| agents(source, media),
            &Message { get_agents, ..response_of(Type::GetAgents) },
        );
        let get_state = Some(reference.clone());
        assert_same(
            |media| state(source, media),
            &Message { get_state, ..response_of(Type::GetState) },
        );
        let first = |get_state| Event {
            r#type: Some(event::Type::Subscribed.into()),
            subscribed: Some(Subscribed { get_state, heartbeat_interval_seconds: Some(15.0) }),
            place: Some("7".to_owned()),
            ..Event::default()
        };
        assert_same(|media| subscribed(source, media, &first(None)), &first(Some(reference)));
    }
}
