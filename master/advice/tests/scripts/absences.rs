//! Tests the kinds of absences, and the return of a gone agent.

use std::time::Duration;

use master_advice::faults::absences::render;
use master_advice::{Facts, report};
use master_leader::state::agents::activation::Drain;
use master_leader::state::command::CommandKind;
use master_leader::state::{Activation, Away, Presence, Silence};
use resources::types::time::Timestamp;
use serde_json::json;

use crate::world::{World, agent};

#[test]
fn an_agent_is_lost_only_after_its_timeout_and_never_while_drained() {
    use schema::AbsenceKind::{Brief, Lost, Planned};

    let (mut view, at) =
        (World::new(&[""]).view(), |it| Timestamp::default() + Duration::from_secs(it));
    (view.now, view.wall) = (at(1_000), at(1_000));
    (view.sessions, view.agent_timeout) = (Default::default(), Duration::from_secs(75));
    let mut agent = view.state.agents().next().unwrap().clone();
    let away = |end| Presence::Away(Away { epoch: 1, since: at(990), deadline: at(end) });
    for (presence, awaited_from, expected) in [
        (Presence::Present, None, Brief),
        (away(1_001), Some(100), Brief),
        (away(1_000), Some(925), Lost),
        (away(1_000), None, Lost),
        (Presence::Unreachable { since: at(1_000) }, None, Lost),
        (Presence::Unregistered { at: at(926) }, None, Brief),
        (Presence::Unregistered { at: at(925) }, None, Lost),
        // Its drain or maintenance has just ended.
        (Presence::Unreachable { since: at(200) }, Some(990), Brief),
        (Presence::Unregistered { at: at(100) }, Some(990), Brief),
    ] {
        (agent.presence, agent.activation) = (presence, Activation::Active);
        agent.absences.silence =
            awaited_from.map(|it| Silence { since: at(100), awaited_from: at(it) });
        assert_eq!(render(&view, &agent).unwrap().kind, expected, "{presence}");
        assert_eq!(view.awaits(&agent), expected == Brief, "{presence}");
        let drain = Drain { max_grace: None, mark_gone: false, since: at(400) };
        agent.activation = Activation::Drained(drain);
        let drained = render(&view, &agent).unwrap();
        assert_eq!((drained.kind, &*drained.describe(1e3)), (Planned, "in a drain for 10 min"));
        assert!(view.awaits(&agent));
    }
}

#[test]
fn a_gone_agent_is_adopted_only_after_a_restore() {
    let mut world = World::new(&[""]);
    world.deploy(&json!({"instances": 1}));
    let checkpoint_id = world.state.agent(&agent(0)).unwrap().checkpoint_id.clone();
    world.apply(CommandKind::MarkGone { agent_id: agent(0) });
    let advice = |world: &World| {
        world.with_facts(|it| {
            let (memories, refusals) = Default::default();
            let (view, authorizer, viewer) = (it.view, it.authorizer, it.viewer);
            let returned = [checkpoint_id.clone()].into();
            let facts = Facts { view, authorizer, viewer, memories, returned, refusals };
            report::of_cluster(&facts, &[]).returned_agents[0].steps[0].text.clone()
        })
    };
    assert!(!advice(&world).contains("restore"));
    world.state.mark_restored();
    assert!(advice(&world).contains("finish the restore, then run `holdfast agent adopt c-S0`"));
}
