//! The steps of a script, and which of them the search tries in a state. Agents are given by their
//! numbers.
//!
//! | Line | Step |
//! |---|---|
//! | `apply` | Applies the unchanged file. A framework creates the volumes that it lacks |
//! | `move N`, `move-volume N` | Moves the reservation or instance, or only the second volume |
//! | `back-up`, `restore` | Saves the volumes. Restores the instance, or the lost volumes |
//! | `next-day` | Passes the deadlines of the trash |
//! | `lose-disk N`, `lose-directory N` | An agent loses all volumes, or only the first one |
//! | `return-disk N`, `restart N` | Its missing directories return. It registers again |
//! | `lose-machine N`, `gone N` | An agent becomes unreachable. An operator marks it gone |
//! | `return-machine N` | It registers again, after its adoption if it was marked gone |
//! | `untrash N ID` | Takes a copy out of the trash without advice. Only scripts do that |
//! | `doctor COMMAND` | Runs a command that `doctor` advises |
//! | `follow-doctor` | Takes the first advised step, again and again, and applies the file |

use std::collections::BTreeSet;
use std::time::Duration;

use master_leader::state::command::CommandKind;
use master_leader::state::reservations::safeguards::SafeguardAction;

use crate::agents::{id_of, number};
use crate::cluster::{Cluster, Owner};
use crate::data::Volume;
use crate::invariants::{Invariant, Violation};
use crate::jobs::GRACE;
use crate::world::agent;

pub(crate) struct Outcome {
    /// Whether the state may have changed.
    pub(crate) is_applied: bool,
    pub(crate) refusal: Option<String>,
    pub(crate) violation: Option<Violation>,
}

impl Cluster {
    pub(crate) fn possible_steps(&self) -> Vec<String> {
        let mut lines = vec!["apply".to_owned()];
        lines.extend(self.possible_jobs());
        (0..3).for_each(|number| lines.extend(self.possible_faults(number)));
        lines.extend(self.advice().commands.iter().map(|it| format!("doctor {}", it.line)));
        lines
    }

    fn possible_jobs(&self) -> Vec<String> {
        let (mut lines, in_use) = (Vec::new(), self.in_use());
        // Agents without reservations are alike, so one of them is enough as a target.
        let (unused, mut targets): (Vec<_>, Vec<_>) =
            self.connected().partition(|it| it.total.checkpointed().is_empty());
        targets.extend(unused.first());
        for target in targets.into_iter().map(|it| number(&it.id)) {
            let mut elsewhere = in_use.iter().filter(|it| it.0 != target);
            lines.extend(elsewhere.clone().next().map(|_| format!("move {target}")));
            // The volume of a running instance cannot move alone.
            if !self.owner.is_service() && elsewhere.any(|it| Volume::of(&it.1) == Volume::B) {
                lines.push(format!("move-volume {target}"));
            }
        }
        lines.extend((!in_use.is_empty()).then(|| "back-up".to_owned()));
        lines.extend(self.can_restore().then(|| "restore".to_owned()));
        let mut trash = self.state().agents().flat_map(|it| it.trash());
        let is_waiting = trash.any(|(_, at)| at > self.world.now && at <= self.world.now + GRACE);
        lines.extend(is_waiting.then(|| "next-day".to_owned()));
        lines
    }

    fn possible_faults(&self, number: u32) -> Vec<String> {
        let (id, machine) = (agent(number), self.machine(number));
        let (known, is_up) = (self.state().agent(&id), self.is_connected(&id));
        let present = &machine.volume_ids() - &machine.missing;
        let in_use = self.in_use().iter().filter(|it| it.0 == number).count();
        let unavailable = known.iter().flat_map(|it| &it.unavailable).map(id_of);
        let is_misjudged = BTreeSet::from_iter(unavailable) != machine.missing;
        let faults = [
            ("lose-disk", is_up && !present.is_empty()),
            ("lose-directory", in_use == 2),
            ("return-disk", is_up && !machine.missing.is_empty()),
            ("restart", is_up && is_misjudged),
            // No advice can help a cluster without agents.
            (
                "lose-machine",
                is_up && !machine.volume_ids().is_empty() && self.connected().count() > 1,
            ),
            ("gone", !is_up && known.is_some()),
            ("return-machine", !is_up),
        ];
        faults.into_iter().filter(|it| it.1).map(|(name, _)| format!("{name} {number}")).collect()
    }

    /// Takes a step, and waits until the cluster is idle.
    pub(crate) fn run(&mut self, line: &str) -> Outcome {
        if line == "follow-doctor" {
            let violation = self.follow_doctor(self.digest(), &mut BTreeSet::new()).err();
            return Outcome { is_applied: true, refusal: None, violation };
        }
        let before = (self.world.index, self.world.now);
        let refusal = self.begin(line).err();
        let is_applied = before != (self.world.index, self.world.now);
        if is_applied {
            self.settle();
            self.advice.take();
        }

        Outcome { is_applied, refusal, violation: self.violation.take() }
    }

    fn begin(&mut self, line: &str) -> Result<(), String> {
        let (command, rest) = line.split_once(' ').unwrap_or((line, ""));
        let number = || rest[..1].parse::<u32>().unwrap();
        match command {
            "apply" => return self.apply_unchanged(),
            "move" => return self.move_all(number()),
            "move-volume" => return self.move_volume(number()),
            "back-up" => return self.back_up(),
            "restore" => return self.restore(),
            "doctor" => return self.run_advised(rest),
            "untrash" => {
                return self.safeguard(&(number(), rest[2..].to_owned()), SafeguardAction::Restore);
            }
            "next-day" => self.world.now = self.world.now + GRACE + Duration::from_secs(1),
            "lose-disk" => self.lose(number(), |_| true),
            "lose-directory" => self.lose(number(), |id| Volume::of(id) == Volume::A),
            "return-disk" => {
                self.machines[number() as usize].missing.clear();
                self.register(number(), Vec::new());
            }
            "restart" => self.register(number(), Vec::new()),
            "lose-machine" => self.lose_machine(number()),
            "gone" => return self.try_apply(CommandKind::MarkGone { agent_id: agent(number()) }),
            "return-machine" => {
                self.try_apply(CommandKind::AdoptGone { agent_id: agent(number()) })?;
                self.register(number(), Vec::new());
            }
            _ => panic!("unknown step: {line}"),
        }
        Ok(())
    }

    fn apply_unchanged(&mut self) -> Result<(), String> {
        let result = match self.owner {
            Owner::File => self.apply_file(),
            Owner::Framework => self.create_as_framework(),
            Owner::Service => self.apply_service(),
            Owner::Borrower => self.apply_file().and_then(|()| self.apply_service()),
        };
        if let Err(refusal) = &result
            && self.advice().findings.is_empty()
        {
            self.violate(Invariant::FileApplies, format!("doctor finds nothing, but: {refusal}"));
        }
        result
    }

    fn lose(&mut self, number: u32, is_lost: impl Fn(&String) -> bool) {
        let machine = &mut self.machines[number as usize];
        machine.missing.extend(machine.volume_ids().into_iter().filter(is_lost));
        self.register(number, Vec::new());
    }

    fn lose_machine(&mut self, number: u32) {
        let agent_id = agent(number);
        self.world.disconnected.insert(agent_id.clone());
        let agents = vec![(agent_id.clone(), self.world.now)];
        self.apply(CommandKind::MarkAway { agents, since: Vec::new() });
        let expected = self.state().agent(&agent_id).unwrap().presence.away().unwrap();
        self.apply(CommandKind::MarkUnreachable { agent_id, expected });
    }
}
