//! Tests the steps after the loss of a member, and the way back from a replacement.

use std::collections::BTreeSet;
use std::time::Duration;

use master_leader::state::command::CommandKind;
use master_leader::state::command::backup::JobAction;
use master_leader::state::command::service::{ServiceAction, ServiceCommand};
use master_leader::state::reservations::safeguards::SafeguardAction;
use master_leader::state::services::cycle::DataState;
use schema::Step;
use serde_json::{Value, json};

use crate::world::backups::{KEEP_RETURNED, RECOVER, back_up_all, deployed, three_members};
use crate::world::{AGENT, World, agent, plain};

impl World {
    /// Returns the distinct commands that are advised.
    fn advised(&self) -> Vec<String> {
        let commands = self.instance_steps().into_iter().filter_map(|it| it.command);
        Vec::from_iter(commands.collect::<BTreeSet<_>>())
    }

    fn instance_steps(&self) -> Vec<Step> {
        let remedies = self.report().remedies.unwrap().into_iter();
        let own = remedies.filter(|it| it.topic == schema::RemedyTopic::Instance);
        own.flat_map(|it| it.steps.to_vec()).collect()
    }

    fn has_fallback_on(&self, number: u32) -> bool {
        let agent = self.state.agent(&agent(number)).unwrap();
        agent.total.volumes().any(|it| self.state.is_fallback_copy(it))
    }
}

fn database(agents: usize, keys: &Value) -> World {
    let (mut world, mut all) = (World::new(&vec![""; agents]), keys.clone());
    let common = json!({
        "instances": 3, "replicated": true, "ready": {"tcp": "main"},
        "placement": {"spread": "agent"},
    });
    all.as_object_mut().unwrap().extend(common.as_object().unwrap().clone());
    world.database.primaries = vec!["db-0"];
    world.deploy(&all);
    world
}

#[test]
fn a_replacement_is_advised_only_with_a_source_and_room() {
    let primary = json!({"primary": {"command": "leads"}});
    let voters = json!({"primary": {"command": "leads"}, "members": {"leave": "leave"}});
    for (agents, keys, lost, risk) in [
        (5, &json!({}), &[1][..], None),
        (5, &json!({}), &[1, 2], Some("1 of 3 members are known to be healthy")),
        (3, &json!({}), &[1], Some("no agent has room for db-1")),
        (5, &primary, &[1, 2], None),
        (5, &primary, &[0], Some("none of them is the primary")),
        (5, &voters, &[1], None),
        (5, &voters, &[1, 2], Some("a vote that the others need")),
    ] {
        let mut world = database(agents, keys);
        world.disconnected.extend(lost.iter().copied().map(agent));
        let commands =
            lost.iter().map(|it| format!("holdfast service replace db-{it} --lost c-S{it}"));
        assert_eq!(world.advised(), Vec::from_iter(commands.filter(|_| risk.is_none())), "{keys}");
        let warnings = world.advise(|it, service| it.replacement_risks(service, lost[0]));
        assert_eq!(warnings.len(), usize::from(risk.is_some()), "{warnings:?}");
        if let Some(risk) = risk {
            assert!(
                warnings[0].contains(risk) && world.advised_reason(lost[0] as usize).contains(risk)
            );
        }
    }
}

#[test]
fn backups_are_advised_only_when_no_member_has_data() {
    let mut world = three_members();
    let round = back_up_all(&mut world, [0, 1, 2]) + 2;
    (0..3).for_each(|_| world.add_agent("", plain(AGENT)));
    world.disconnected.extend([agent(0), agent(1)]);
    assert_eq!(world.advised(), [""; 0]);
    world.disconnected.insert(agent(2));
    world.awaited.push(agent(2));
    assert_eq!(world.advised(), [""; 0], "the last member may only be restarting");
    world.awaited.clear();
    assert_eq!(
        world.advised(),
        [format!("holdfast service recover db --backup {round} --lost c-S0")]
    );
}

#[test]
fn the_old_copy_is_kept_until_its_successor_has_been_ready() {
    let mut world = deployed(&json!({}), &json!({}));
    world.replace("db-0", false).unwrap();
    world.unready = vec!["db-0"];
    world.settle();
    assert!(world.has_fallback_on(0));
    world.unready.clear();
    world.settle();
    assert!(!world.has_fallback_on(0));

    let mut unchecked = World::new(&[""; 2]);
    unchecked.deploy(&json!({"instances": 1}));
    unchecked.replace("db-0", false).unwrap();
    assert!(unchecked.has_fallback_on(0));
    unchecked.settle();
    assert!(!unchecked.has_fallback_on(0));
}

#[test]
fn replacements_without_a_source_are_undone_when_the_machine_returns() {
    for members in [json!({}), json!({"members": {"join": "join", "leave": "leave"}})] {
        let mut world = database(5, &members);
        world.disconnected.extend([agent(0), agent(1)]);
        (world.unready, world.database.error) = (vec!["db-0"], Some("no quorum"));
        // The second replacement must not take the place of the copy with the data.
        for _ in 0..2 {
            world.replace("db-0", true).unwrap();
            world.settle();
        }
        assert_eq!(world.advised(), [""; 0]);
        world.disconnected.remove(&agent(0));
        world.settle();
        assert_eq!(world.advised(), ["holdfast service recover db-0 --keep returned --lost c-S0"]);
        world.start_job(KEEP_RETURNED).unwrap();
        (0..2).for_each(|_| world.complete_jobs());
        world.settle();
        assert_eq!(world.reserved(0), "data/cpus:1 data/db-0-data:64 data/ports:1");
        assert_eq!(world.each("state")[0], "running");
        assert_eq!(world.state.service("db").unwrap().data_state(0), DataState::Returned);
        assert!(world.start_job(KEEP_RETURNED).is_err());
    }
}

impl World {
    /// Loses the instance's agent for as long as it takes to start the instance on another.
    fn leave_home(&mut self, recovers: bool) -> Value {
        let home = self.each("agent_id")[0].clone();
        self.disconnected.insert(home.as_str().unwrap().parse().unwrap());
        if recovers {
            self.start_job(RECOVER).unwrap();
            self.complete_jobs();
        } else {
            self.replace("db-0", true).unwrap();
        }
        self.settle();
        home
    }
}

#[test]
fn each_return_goes_back_by_one_recovery_or_replacement() {
    for steps in [[false, false], [true, false], [false, true]] {
        let mut world = deployed(&json!({}), &json!({}));
        world.back_up();
        let homes = steps.map(|recovers| world.leave_home(recovers));
        world.disconnected.clear();
        world.settle();
        for home in homes.iter().rev() {
            world.start_job(KEEP_RETURNED).unwrap();
            assert!(world.start_job(JobAction::KeepRecovered(0)).is_err());
            (0..2).for_each(|_| world.complete_jobs());
            assert_eq!(world.each("agent_id")[0], *home, "{steps:?}");
        }
        assert!(world.start_job(KEEP_RETURNED).is_err());
    }
}

#[test]
fn a_replacement_is_not_undone_while_the_primary_hands_over() {
    let mut world = database(4, &json!({"primary": {"command": "leads"}}));
    world.replace("db-0", false).unwrap();
    assert_eq!(world.advised(), [""; 0]);
    let framework_id = world.state.service("db").unwrap().framework_id.clone();
    let task_id = world.plan().kills.remove(0);
    world.apply(CommandKind::Kill { framework_id, task_id, grace: None });
    assert_eq!(world.advised(), [""; 0]);

    // It has stopped, and no other member has taken over.
    (world.unready, world.database.primaries) = (vec!["db-0"], Vec::new());
    world.settle();
    assert_eq!(world.advised(), ["holdfast service recover db-0 --keep returned --lost c-S0"]);
}

#[test]
fn a_return_passes_over_a_copy_that_was_never_ready() {
    for steps in [[true, true], [true, false]] {
        let mut world = deployed(&json!({}), &json!({}));
        world.back_up();
        world.unready = vec!["db-0"];
        let [first, _] = steps.map(|recovers| world.leave_home(recovers));
        world.disconnected.clear();
        world.settle();
        world.start_job(KEEP_RETURNED).unwrap();
        (0..2).for_each(|_| world.complete_jobs());
        assert_eq!(world.each("agent_id")[0], first, "{steps:?}");
    }
}

#[test]
fn a_refused_return_does_not_advise_another_replacement() {
    let mut world = database(4, &json!({}));
    world.refuses_job(KEEP_RETURNED, "no recovery has left");
    world.leave_home(false);
    world.disconnected.clear();
    world.settle();
    let refusal = world.start_job(KEEP_RETURNED).unwrap_err();
    assert!(
        refusal.contains("old data on agent c-S0") && !refusal.contains("replace"),
        "{refusal}"
    );
    world.start_job(JobAction::KeepReturned { index: 0, overrides_budget: true }).unwrap();
}

#[test]
fn a_copy_that_is_back_from_the_trash_outlasts_the_loss_of_its_successor() {
    let mut world = World::new(&[""; 3]);
    world.deploy(&json!({"instances": 1}));
    world.leave_home(false);
    world.disconnected = [agent(1)].into();
    world.settle();
    world.safeguard(0, SafeguardAction::Restore);
    assert_eq!(world.advised(), [""; 0]);
    assert!(
        world.advised_reason(0).contains("recover db-0 --keep returned"),
        "{}",
        world.advised_reason(0)
    );
    world.start_job(KEEP_RETURNED).unwrap();
    assert!(world.advised_reason(0).contains("agent gone c-S1"), "{}", world.advised_reason(0));
    world.apply(CommandKind::MarkGone { agent_id: agent(1) });
    (0..2).for_each(|_| world.complete_jobs());
    assert_eq!(world.reserved(0), "data/cpus:1 data/db-0-data:64 data/ports:1");
    assert_eq!(world.status()["state"], "ready");
}

#[test]
fn a_step_waits_for_the_loss_and_states_its_cost() {
    let mut backed_up = deployed(&json!({}), &json!({}));
    backed_up.back_up();
    for (mut world, loss) in [
        (database(5, &json!({})), schema::Loss::Nothing),
        (backed_up, schema::Loss::Writes),
        (deployed(&json!({}), &json!({})), schema::Loss::Everything),
    ] {
        world.disconnected.insert(agent(0));
        world.awaited.push(agent(0));
        assert_eq!(world.advised(), [""; 0], "{loss}");
        world.awaited.clear();
        let steps = world.instance_steps();
        let [_bring_back, step] = &steps[..] else { panic!("{loss}: {steps:?}") };
        assert!(step.gives_up_data && step.needs_machine_off, "{step:?}");
        assert_eq!((step.loses, step.loses_since.is_some()), (loss, loss == schema::Loss::Writes));
    }
}

#[test]
fn racing_healers_get_one_cycle_and_one_rescue() {
    use master_leader::state::command::healing::HealCommand::{
        self, Claim, Finish, Rescue, Resume,
    };

    let mut world = database(5, &json!({}));
    let (agent_id, instance, timeout) = (agent(1), "db-1".to_owned(), Duration::from_secs(60));
    let claim = |run| Claim { agent_id: agent(1), run, timeout, is_test: false };
    let command = Box::new(CommandKind::Service(Box::new(ServiceCommand {
        name: "db".into(),
        authorized_role: world.state.service("db").map(|it| it.definition.role.clone()),
        action: ServiceAction::Replace { instance: instance.clone(), is_forced: true },
        overrides_budget: false,
    })));
    let rescue = Rescue { agent_id, instance, loss: None, command };
    let accepts = |world: &mut World, step: HealCommand| {
        world.try_apply(CommandKind::Heal(Box::new(step))).is_ok()
    };
    assert!(!accepts(&mut world, claim(1)), "the agent is present");
    world.apply(CommandKind::MarkAway { agents: vec![(agent(1), world.now)], since: Vec::new() });
    for (step, expected) in [
        (claim(1), true),
        (claim(2), false),
        (Finish { run: 2, error: None }, true),
        (rescue.clone(), false),
        (Finish { run: 1, error: Some("no answer".into()) }, true),
        (rescue.clone(), false),
        (claim(2), false),
        (Resume, true),
        (claim(2), true),
        (Finish { run: 2, error: None }, true),
        (rescue.clone(), true),
        (Resume, true),
        (rescue, false),
        (claim(3), false),
    ] {
        assert_eq!(accepts(&mut world, step.clone()), expected, "{step}");
    }
}

#[test]
fn a_power_cycle_counts_for_a_week_or_until_a_resume() {
    use master_leader::state::command::healing::HealCommand::{Claim, Resume};
    use master_leader::state::healing::CYCLE_WINDOW;

    let mut world = database(5, &json!({}));
    let counts = |world: &World, age: Duration| {
        Vec::from_iter(world.state.recent_power_cycles(world.view().wall + age).into_values())
    };
    world.apply(CommandKind::MarkAway { agents: vec![(agent(1), world.now)], since: Vec::new() });
    let claim = Claim { agent_id: agent(1), run: 1, timeout: Duration::ZERO, is_test: false };
    world.apply(CommandKind::Heal(Box::new(claim)));
    assert_eq!(counts(&world, CYCLE_WINDOW / 2), [1]);
    assert!(counts(&world, CYCLE_WINDOW).is_empty());
    assert!(world.report().healing.repeated_cycles.is_empty());
    world.apply(CommandKind::Heal(Box::new(Resume)));
    assert!(counts(&world, Duration::ZERO).is_empty());
}

#[test]
fn a_failing_leave_names_the_way_to_skip_it() {
    let mut world = database(5, &json!({"members": {"join": "join", "leave": "leave"}}));
    world.database.error = Some("no quorum");
    world.request(ServiceAction::Scale { instances: 1 }).unwrap();
    world.settle();
    let reason = world.advised_status().reason.unwrap();
    assert!(
        reason.ends_with("yourself and then run `holdfast service scale db 1 --force`"),
        "{reason}"
    );
}
