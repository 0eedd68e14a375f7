//! The commands of the golden scripts for files, and for the records of volumes.

use std::time::Duration;

use master_leader::state::command::moves::{MoveCommand, MoveSubject};
use master_leader::state::command::restore::RestoreCommand;
use master_leader::state::command::{CommandKind, VolumeCommand};
use master_leader::state::desired::{Catalog, Context, Plan};
use master_leader::state::operations::transactions::Member;
use master_leader::state::reservations::safeguards::{SafeguardAction, VolumeName};
use master_leader::state::{LEVEL, codec};
use resources::operation::Operation;
use resources::resource::Resource;
use resources::resource::stable_id::reservation_id;
use resources::types::id::VolumeUid;
use serde_json::json;

use crate::world::backups::cluster_at;
use crate::world::{World, agent, rig};

fn name(id: &str) -> VolumeName {
    ("data".parse().unwrap(), id.parse().unwrap())
}

fn volume(world: &World, number: u32, id: &str) -> Resource {
    let (role, id) = name(id);
    world.state.agent(&agent(number)).unwrap().total.find_volume(&role, &id).unwrap().clone()
}

/// Runs a command, and returns its output or refusal.
pub(crate) fn run(world: &mut World, command: &str, words: &[&str]) -> Vec<String> {
    let number = |at: usize| words[at].parse::<u32>().unwrap();
    let kind = match command {
        "apply" => return apply(world, &words.join(" "), false),
        "apply-allowing-loss" => return apply(world, &words.join(" "), true),
        "records" => return records(world),
        "start-at-level" => {
            *world = cluster_at(number(0));
            return Vec::new();
        }
        "finish-upgrade" => CommandKind::RaiseLevel { level: LEVEL },
        "wait-days" => {
            world.now = world.now + Duration::from_secs(24 * 3_600) * number(0);
            world.reclaim();
            return Vec::new();
        }
        "adopt" => {
            world.apply(CommandKind::AdoptGone { agent_id: agent(number(0)) });
            world.disconnected.remove(&agent(number(0)));
            world.reboot(number(0), false);
            return Vec::new();
        }
        "adopt-only" => CommandKind::AdoptGone { agent_id: agent(number(0)) },
        "finish-import" => return finish_import(world, number(0)),
        "move-reservation" | "start-reservation-move" => {
            let found = volume(world, number(1), words[0]);
            let id = reservation_id(&agent(number(1)), &found.reservations);
            let subject = MoveSubject::Reservation(id, found.reservations);
            world.begin_move_of(&subject, &agent(number(1)), number(2));
            if command == "move-reservation" {
                world.complete_move();
            }
            return Vec::new();
        }
        "keep" => CommandKind::Restore(RestoreCommand::Keep {
            agent_id: agent(number(0)),
            volume: name(words[1]),
        }),
        "start-move" => start_move(words[0], number(1), number(2)),
        "destroy" => {
            let destroy = Operation::Destroy { volumes: vec![volume(world, number(0), words[1])] };
            rig::operate(agent(number(0)), world.fresh_id().as_str(), destroy)
        }
        "restore-volume" | "trash" => {
            let (agent_id, volumes) = (agent(number(0)), vec![volume(world, number(0), words[1])]);
            let action = match command {
                "trash" => SafeguardAction::Trash { grace: Duration::from_secs(3_600) },
                _ => SafeguardAction::Restore,
            };
            CommandKind::Safeguard { agent_id, volumes, action }
        }
        "note-backup" => {
            let (agent_id, volume) = (agent(number(0)), name(words[1]));
            let own = world.state.agent(&agent_id).unwrap().uid(&volume).unwrap();
            let uid = words.get(2).map_or(own, |it| it.parse().unwrap());
            CommandKind::Volume(VolumeCommand::NoteBackup { agent_id, volume, uid })
        }
        "import" => CommandKind::Volume(VolumeCommand::NoteImport {
            agent_id: agent(number(0)),
            volume: name(words[1]),
        }),
        "forget" => {
            let volume = name(words[0]);
            let uid = world.state.losses_of(&volume).next().map_or(VolumeUid(0), |it| it.uid);
            CommandKind::Volume(VolumeCommand::ConfirmLoss { volume, uid })
        }
        _ => panic!("unknown command: {command}"),
    };
    Vec::from_iter(world.try_apply(kind).err())
}

fn start_move(id: &str, source: u32, target: u32) -> CommandKind {
    let (role, id) = name(id);
    let request = json!({
        "subject": MoveSubject::Volume(role, id), "source": agent(source),
        "target": agent(target), "secret": "", "grace": Duration::from_secs(1),
        "scheme": agent_protocol::transfer::Scheme::Http,
    });
    CommandKind::Move(MoveCommand::Start(serde_json::from_value(request).unwrap()))
}

/// Registers an agent that has filled its waiting volumes.
fn finish_import(world: &mut World, number: u32) -> Vec<String> {
    let state = world.state.clone();
    world.register_with(&state, number, false, |registration| {
        registration.fence = None;
        for report in &mut registration.copies {
            report.stamp.used_seq = report.stamp.used_seq.next();
        }
    });
    Vec::new()
}

fn apply(world: &mut World, file: &str, allows_data_loss: bool) -> Vec<String> {
    let file = file.replacen("[{", "[{role: data, ", 1);
    let items = master_services::file::desired::parse(&file).unwrap();
    let context = Context {
        principal: None,
        allows_data_loss,
        can_view: &|_| true,
        is_connected: &|id| !world.disconnected.contains(id),
        used_bytes: &|_, _| None,
        disks: &|agent| world.disks_of(agent),
    };
    let plan = Catalog::default().plan(&world.state, &items, context);
    if !plan.refusals.is_empty() {
        return plan.refusals.iter().map(|(item, it)| format!("refused: {item} {it}")).collect();
    }
    let (Plan { operations, declaration }, id) =
        (Plan::join(plan.generation, &plan.items), world.fresh_id());
    let members = operations.into_iter().enumerate().map(|(at, (agent_id, operation))| Member {
        agent_id,
        operation_id: format!("{id}.{at}").parse().unwrap(),
        operation,
    });
    let (members, output) = (members.collect(), declaration.report.to_string());
    let (transaction_id, declaration) = (id.into(), Box::new(declaration));
    world.apply(CommandKind::Declare { transaction_id, members, declaration });
    vec![output]
}

/// Lists each copy and loss with the start of its uid, and checks that a snapshot keeps them.
fn records(world: &World) -> Vec<String> {
    let state = &world.state;
    assert_eq!(codec::from_chunks(codec::chunks(&state.snapshot())).unwrap(), *state);
    let short = |uid: VolumeUid| uid.to_string()[..4].to_owned();
    let mut lines = Vec::new();
    for agent in state.agents() {
        for volume in agent.total.volumes() {
            let (copy, record) = (state.copy_of(agent, volume), state.record_of(agent, volume));
            let mut line = format!(
                "{} {}/{} {}, one of {}",
                record.uid.map_or("none".to_owned(), short),
                agent.id,
                volume.volume_id().unwrap(),
                copy.state.name(),
                record.copies.len()
            );
            line += if copy.awaits_import { ", awaits an import" } else { "" };
            line += if copy.is_set_aside { ", set aside" } else { "" };
            lines.push(line);
        }
    }
    lines.extend(state.losses().map(|it| format!("{} {} {it}", short(it.uid), it.name.1)));
    if lines.is_empty() { vec!["no volumes".to_owned()] } else { lines }
}
