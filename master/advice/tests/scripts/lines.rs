//! The golden scripts: commands that bring about a state, and the findings and steps for it. Agents
//! are given by their numbers. All volumes have the role `data`, and the service is `db`.

use std::collections::BTreeSet;
use std::time::Duration;

use agent_protocol::backup::{FoundRepository, WorkKind, WorkStatus};
use agent_protocol::message::Registration;
use master_advice::healing::{self, Plan};
use master_leader::jobs::backups::Coordinator;
use master_leader::state::State;
use master_leader::state::command::CommandKind;
use master_leader::state::command::backup::JobAction;
use master_leader::state::command::healing::HealCommand;
use master_leader::state::command::moves::MoveSubject;
use master_leader::state::reservations::safeguards::SafeguardAction;
use resources::set::Resources;
use resources::types::id::{Seq, Term};
use schema::{HealRequest, HealResult, HealStep, Step, build};
use serde_json::{Value, json};

use crate::world::backups::{RECOVER, cluster, policy, snapshot, succeed};
use crate::world::copies::declare;
use crate::world::{AGENT, World, agent, plain, rig};
use crate::{golden, records};

/// Three agents, and the state that a backup of the masters has or that its restore has lost.
struct Script {
    world: World,
    other: State,
    /// The result of a scan of the backups.
    repositories: Vec<FoundRepository>,
}

impl Script {
    fn run(&mut self, line: &str) -> Vec<String> {
        let (command, rest) = line.split_once(' ').unwrap_or((line, ""));
        let words = Vec::from_iter(rest.split(' '));
        let number = |at: usize| words[at].parse::<u32>().unwrap();
        let world = &mut self.world;
        let mut output = Vec::new();
        match command {
            "doctor" => return doctor(world),
            "heal" => return heal(world, rest),
            "add-agent" => world.add_agent("", plain(AGENT)),
            "deploy" => {
                let mut keys: Value = serde_json::from_str(rest).unwrap();
                if let Some(backup) = keys.get_mut("backup") {
                    *backup = policy(backup)["backup"].take();
                }
                world.deploy(&keys);
            }
            "back-up" => self.repositories.push(back_up(world, number(0))),
            "subscribe" => subscribe(world),
            "create" => declare(world, number(0), words[1]),
            "protect" => world.safeguard(number(0), SafeguardAction::Protect),
            "untrash" => world.safeguard(number(0), SafeguardAction::Restore),
            "move-instance" => world.relocate(number(0)),
            "move-volume" => {
                let subject =
                    MoveSubject::Volume("data".parse().unwrap(), words[0].parse().unwrap());
                world.begin_move_of(&subject, &agent(number(1)), number(2));
                world.complete_move();
            }
            "recover" => {
                world.start_job(RECOVER).unwrap();
                world.complete_jobs();
            }
            "replace" => world.replace(words[0], words.contains(&"force")).unwrap(),
            "lose" => drop(world.disconnected.insert(agent(number(0)))),
            "away" => {
                world.disconnected.insert(agent(number(0)));
                world.awaited.push(agent(number(0)));
            }
            "time-out" => world.awaited.clear(),
            "return" => drop(world.disconnected.remove(&agent(number(0)))),
            "gone" => world.apply(CommandKind::MarkGone { agent_id: agent(number(0)) }),
            "lose-disk" => world.reboot(number(0), true),
            "forget-orders" => {
                // Such an agent confirms nothing, so no pass may follow.
                forget_orders(world, number(0));
                return Vec::new();
            }
            "save-masters" => self.other = world.state.clone(),
            "restore-masters" => self.other = world.restore(self.other.clone()),
            "revert-masters" => std::mem::swap(&mut world.state, &mut self.other),
            "claim-to-be-ahead" => {
                // Such an agent confirms nothing either.
                world.register_with(&self.other, number(0), true, |it| it.ahead_of = Some(Term(1)));
                return Vec::new();
            }
            "finish-restore" => world.finish(rest == "force").unwrap(),
            "empty-trash" => drop(world.reclaim()),
            "scan" => {
                for _ in 0..2 {
                    world.work(|_| WorkStatus::Scanned(self.repositories.clone()));
                }
            }
            "rejoin" => world.rejoin(&self.other, number(0)),
            "rejoin-without-disk" => rejoin_without_disk(world, &self.other, number(0)),
            "rejoin-unstamped" => world.rejoin_unstamped(&self.other, number(0)),
            _ => output = records::run(world, command, &words),
        }
        world.run_passes(12);
        output
    }
}

fn back_up(world: &mut World, index: u32) -> FoundRepository {
    world.start_job(JobAction::Backup(index)).unwrap();
    let (_, work) = world.tick(&mut Coordinator::default()).remove(0);
    let WorkKind::Backup(capture) = work.kind else { panic!("{work}") };
    (0..4).for_each(|_| drop(world.work(succeed)));
    let (path, snapshots) = (work.repository.path, vec![snapshot(work.job)]);
    FoundRepository { path, instance: capture.instance, manifest: capture.manifest, snapshots }
}

fn rejoin_without_disk(world: &mut World, lost: &State, number: u32) {
    let volumes = lost.agent(&agent(number)).unwrap().total.volumes().cloned();
    world.register_with(lost, number, false, |it| {
        (it.unavailable, it.copies) = (volumes.collect(), Vec::new());
    });
    world.reconcile(number);
}

fn subscribe(world: &mut World) {
    let info = json!({
        "name": "f", "user": "u", "roles": ["data"], "capabilities": [],
        "checkpoint": true, "failover_timeout": Duration::from_secs(60),
    });
    let subscription = serde_json::from_value(json!({"info": info})).unwrap();
    world.apply(CommandKind::Subscribe { framework_id: None, subscription });
}

/// Registers an agent whose disk was restored to the time before its first order.
fn forget_orders(world: &mut World, number: u32) {
    let (agent_id, total) = (agent(number), plain(AGENT));
    let known = world.state.agent(&agent_id).unwrap();
    let registration = Registration {
        agent_id: Some(agent_id.clone()),
        boot_counter: known.boot_counter + 1,
        resources_digest: total.iter().collect::<Resources>().digest(),
        ..rig::registration(known.checkpoint_id.as_str(), total.clone())
    };
    world.apply(CommandKind::RegisterAgent(Box::new(registration)));
    let found = world.state.divergence(&agent_id, Seq(0), &total).unwrap();
    let (foreign, missing, held) = (found.foreign, found.missing, Some(found.disk_state));
    world.apply(CommandKind::RecordDivergence { agent_id, foreign, missing, held });
}

fn describe(step: &Step) -> String {
    let command = step.command.as_ref().map(|it| format!(": {it}")).unwrap_or_default();
    let kind = serde_json::to_value(&step.action).unwrap()["type"].take();
    let loss = if step.gives_up_data { format!(", loses {}", step.loses) } else { String::new() };
    format!("  [{}{loss}] {}{command}", kind.as_str().unwrap(), step.text)
}

fn doctor(world: &World) -> Vec<String> {
    let (report, mut lines) = (world.report(), Vec::new());
    let remedies = report.remedies.iter().flatten();
    let lists =
        [&report.last_copies, &report.kept_copies, &report.lost_volumes, &report.declared_twice];
    for it in remedies.chain(lists.into_iter().flatten()) {
        let head = format!("{} {}: {}", it.topic, it.subject, it.detail);
        lines.push(head.trim_end_matches([':', ' ']).to_owned());
        lines.extend(it.steps.iter().map(describe));
    }
    for it in &report.frameworks {
        lines.push(format!("framework {}: {}", it.name, it.detail));
        lines.extend(it.steps.iter().map(describe));
    }
    if lines.is_empty() { vec!["no findings".to_owned()] } else { lines }
}

/// Runs a healer whose probes get no answer and whose power cycles succeed, until it waits or
/// stops. It may recover the named service.
fn heal(world: &mut World, service: &str) -> Vec<String> {
    let recover = (!service.is_empty()).then(|| (service.to_owned(), 3_600));
    let mut request = build!(HealRequest { run: 1, cycle_timeout_seconds: 60 });
    request.recover.extend(recover);
    let mut lines = Vec::new();
    loop {
        world.state = State::clone(&world.view().state);
        let (step, agent_id, text, command) = world.with_facts(|facts| {
            let Plan { step, agent, text, command } = healing::plan(facts, &[], &request).unwrap();
            (step, agent.map(|it| it.id.to_string()).unwrap_or_default(), text, command)
        });
        lines.push(format!("{step}: {text}"));
        command.into_iter().for_each(|it| world.apply(CommandKind::Heal(Box::new(it))));
        match step {
            HealStep::Probe => request.result = Some(build!(HealResult { step, agent_id })),
            HealStep::Cycle => {
                world.apply(CommandKind::Heal(Box::new(HealCommand::Finish {
                    run: 1,
                    error: None,
                })));
            }
            _ => return lines,
        }
    }
}

#[test]
fn steps() {
    golden::run_all("steps", || {
        let mut script =
            Script { world: cluster(), other: State::default(), repositories: Vec::new() };
        move |line: &str| script.run(line)
    });
}

/// A new action that gives up data must come with a script.
#[test]
fn every_action_that_gives_up_data_has_a_script() {
    let pinned = include_str!("../../../../tests/data/serialized-names.txt");
    let names = pinned.lines().find(|it| it.contains(" ForgetVolume ")).unwrap().split(' ');
    let snake_case = |name: &str| {
        let words =
            name.chars().map(|it| if it.is_uppercase() { format!("_{it}") } else { it.into() });
        String::from_iter(words)[1..].to_lowercase()
    };
    let scripts = String::from_iter(golden::scripts("steps").into_values());
    let mut risky = BTreeSet::new();
    for name in names.filter(|it| it.starts_with(char::is_uppercase)).map(snake_case) {
        let action = [json!(1), json!("1")].into_iter().find_map(|id| {
            let fields = json!({
                "type": name, "id": id, "agent": "a", "role": "r", "volume": "v", "instance": "i",
                "service": "s", "task": "t", "machine": "m", "accept": true, "force": true,
            });
            serde_json::from_value::<schema::Action>(fields).ok()
        });
        risky.extend(action.unwrap().step("").gives_up_data.then_some(name));
    }
    assert!(risky.contains("replace"), "{risky:?}");
    risky.retain(|name| !scripts.contains(&format!("[{name}, loses ")));
    assert_eq!(risky, BTreeSet::new());
}
