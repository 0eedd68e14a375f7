//! Runs the golden scripts of the replicated state. They use the commands in `lines/`, and these:
//!
//! ```text
//! show AGENT · reservations AGENT · operations · transactions · alarms · keys · restore
//! frameworks · tasks FRAMEWORK · feedback FRAMEWORK · instructions AGENT
//! completed FRAMEWORK        the number and range of retained completed tasks
//! use AGENT                  used resources by framework, and unconfirmed resources
//! compare WORKDIR …          the outcome of a registration, without applying it
//! help                       the details and hint of the last rejection
//! try AGENT VERB LIST | …    a dry run; several operations form a transaction
//! why AGENT VERB LIST | …    the same on every agent; AGENT is ignored
//! pass SECONDS               advances cluster time
//! from-backup                the state becomes a restored backup of itself
//! trash AGENT                trashed volumes and their deadlines
//! shortfall                  what the machines of the agents lack
//! quotas · weights           the settings, and the consumption of roles with quota
//! machines                   scheduled machines, and whether they are down
//! repeat N COMMAND           `#` counts from 1; shows the last response
//! ```
//!
//! After every command, the runner checks that the total equals the fold, quantities match the
//! declared resources, used resources exist, a snapshot round-trips, and the early check agrees
//! with `apply`.

use std::collections::BTreeSet;
use std::sync::LazyLock;
use std::time::Duration;

use regex::bytes::Regex;
use resources::operation::Operation;
use resources::operation::conversion::fold;
use resources::resource::Resource;
use resources::resource::quantity::Quantities;
use resources::set::Resources;
use resources::types::id::{AgentId, FrameworkId, LogIndex, Seq};
use resources::types::role::Role;
use resources::types::time::Timestamp;

use master_state::agents::reconcile::{Comparison, compare, stop_unwanted};
use master_state::command::{Command, CommandKind, level};
use master_state::operations::dry_run::{DryRun, OperationRequest, RequestKind};
use master_state::operations::explain::OperationExplanation;
use master_state::{Effect, LEVEL, Moment, Rejection, Response, State, codec};

use super::golden;
use super::lines::schedulers::framework_id;
use super::lines::{Line, command, members, registration};

#[test]
fn state() {
    run_as_written("state");
}

#[test]
fn state_at_the_newest_level() {
    run_at_the_newest_level("state");
}

/// These scripts apply thousands of commands, so the short run leaves them out.
#[test]
fn full_tables() {
    run_as_written("full-tables");
}

#[test]
fn full_tables_at_the_newest_level() {
    run_at_the_newest_level("full-tables");
}

fn run_as_written(folder: &str) {
    golden::run_all(folder, || {
        let mut runner = Runner::default();
        move |line: &str| runner.line(line)
    });
}

/// Most scripts stay at an old level, so they miss a change behind a new one, which every upgraded
/// cluster sees. `newest/` has the blocks whose output differs from the script's.
fn run_at_the_newest_level(folder: &str) {
    let mut changed = Vec::new();
    for (path, script) in golden::scripts(folder) {
        let mut runner = Runner::at_level(LEVEL);
        let actual = golden::run_script(&script, |line| runner.line(line));
        let name = path.file_name().unwrap().display();
        for (old, new) in script.trim_end().split("\n\n").zip(actual.trim_end().split("\n\n")) {
            if old != new {
                let lines: Vec<&str> = new.lines().filter(|it| !it.starts_with('#')).collect();
                changed.push(format!("# {name}\n{}\n", lines.join("\n")));
            }
        }
    }
    let recorded = golden::path(&format!("newest/{folder}.txt"));
    if let Some(mismatch) = golden::compare(&recorded, &changed.join("\n")) {
        panic!("{mismatch}\nRecord it again only if released programs keep working.");
    }
}

/// Replays the scripts with message codes, and looks for words in everything that masters hash.
#[test]
fn replicated_words_come_only_from_commands() {
    for script in golden::scripts("state").into_values() {
        let mut runner = Runner::at_level(level::MESSAGE_CODES);
        runner.allowed_words = Some(BTreeSet::new());
        // The scripts that fill tables are slow, and add no message.
        if !script.contains("\nrepeat ") {
            golden::run_script(&script, |line| runner.line(line));
        }
    }
}

/// Returns the letters around each space between two words.
fn word_pairs(bytes: &[u8]) -> impl Iterator<Item = String> {
    static PAIR: LazyLock<Regex> = LazyLock::new(|| Regex::new("[a-z]{2} [a-z]{2}").unwrap());
    PAIR.find_iter(bytes).map(|it| String::from_utf8_lossy(it.as_bytes()).into_owned())
}

/// Returns the number of snapshot rows after 100 and after 300 frameworks were added and removed.
fn rows_after_framework_churn(level: u32) -> [usize; 2] {
    let mut runner = Runner::default();
    runner.line("form c");
    runner.line(&format!("raise {level}"));
    runner.line("subscribe f id=own");
    runner.line("remove own");
    let rows = [0..100, 100..300].map(|numbers| {
        for number in numbers {
            runner.apply(&command("subscribe f"));
            runner.apply(&command(&format!("remove c-{number:04}")));
        }
        codec::serializable_rows(&runner.state.snapshot()).count()
    });
    for (id, is_removed) in
        [("own", true), ("c-0000", true), ("c-0299", true), ("c-0300", false), ("c-1", false)]
    {
        let response = runner.line(&format!("subscribe f id={id}")).remove(0);
        assert_eq!(response.contains("removed"), is_removed, "{id}: {response}");
    }
    rows
}

#[test]
fn a_copy_that_a_move_left_is_restored_with_its_protection() {
    for (level, expected) in [(15, "unguarded"), (16, "protected")] {
        let (mut runner, volume) = (Runner::default(), "disk:20@ads#v1");
        let script = format!(
            "form c\nraise {level}\nregister w1 declares=disk:100\nregister w2 declares=disk:100
             transact 1-1 c-S0 reserve disk:20@ads | c-S0 create {volume}\nconfirm c-S0 2
             safeguard c-S0 protect {volume}\nmove ads/v1 c-S0 c-S1\nconfirm c-S1 2\ncopied 1 1
             mark-gone c-S1"
        );
        script.lines().for_each(|line| drop(runner.line(line.trim())));
        let response = runner.line(&format!("safeguard c-S0 restore {volume}")).remove(0);
        let change = format!(r#"{expected}"] for ["volume ads/v1: in the trash"#);
        assert!(response.contains(&change), "{response}");
    }
}

#[test]
fn restored_masters_blame_neither_their_election_nor_the_drill_of_the_backup() {
    let mut runner = Runner::default();
    for line in ["form c", "raise 16", "lead 1 a:1 1", "lead 2 b:1 2", "drill 7 start"] {
        runner.line(line);
    }
    runner.state.mark_restored();
    for line in ["lead 1 a:1 2", "pass 20", "drill 7 expire"] {
        runner.line(line);
    }
    assert_eq!(runner.line("elections"), ["1 kept, 1 unplanned", "term 2: Some(First)"]);
    assert_eq!((runner.state.drill(), runner.state.drill_log().failing()), (None, None));
}

#[test]
fn removed_frameworks_stay_removed_without_growing_the_state() {
    let [early, late] = rows_after_framework_churn(10);
    assert_eq!(late, early);
    let [early, late] = rows_after_framework_churn(9);
    assert_eq!(late, early + 200, "level 9 keeps every tombstone");
}

#[derive(Default)]
pub(crate) struct Runner {
    pub(crate) state: State,
    index: u64,
    clock: Timestamp,
    last_rejection: Option<Rejection>,
    /// If set, responses and snapshots may contain only these word pairs, taken from commands.
    allowed_words: Option<BTreeSet<String>>,
}

impl Runner {
    /// Starts at a feature level. The entry that raises it takes no index from the script.
    fn at_level(level: u32) -> Self {
        let mut runner = Self::default();
        runner.apply(&command(&format!("raise {level}")));
        Self { index: 0, ..runner }
    }

    #[expect(clippy::too_many_lines, reason = "one arm for each command")]
    pub(crate) fn line(&mut self, text: &str) -> Vec<String> {
        let line = Line::new(text);
        match line.words[0] {
            "show" => return self.show(line.words[1]),
            "reservations" => return self.reservations(line.words[1]),
            "operations" => return self.state.operations().map(ToString::to_string).collect(),
            "moves" => return self.state.moves().map(ToString::to_string).collect(),
            "transactions" => return self.state.transactions().map(ToString::to_string).collect(),
            "keys" => return vec![format!("{} keys", self.state.keys().len())],
            "alarms" => {
                let alarms = self.state.alarms();
                return alarms.map(|alarm| format!("{} {}", alarm.index, alarm.text)).collect();
            }
            "from-backup" => {
                self.state.mark_restored();
                return Vec::new();
            }
            "restore" => {
                let state = &self.state;
                let (unfinished, open) = (state.is_restore_unfinished(), state.is_restore_open());
                let agents = state.agents().map(|it| {
                    let (id, stage, withheld) = (&it.id, it.restore_stage(), it.withheld());
                    format!("{id} {stage:?}, withholds [{withheld}], {:?}", it.held_deletions())
                });
                let head = format!("unfinished {unfinished}, confirmed {open}");
                return std::iter::once(head).chain(agents).collect();
            }
            "shortfall" => return self.state.agents().map(shortfall).collect(),
            "quotas" => return self.quotas(),
            "machines" => {
                let maintenance = self.state.maintenance();
                let machines = maintenance.machines().map(|(machine, unavailability)| {
                    let is_down = maintenance.down.contains(machine);
                    let state = if is_down { "down" } else { "draining" };
                    format!(
                        "{machine} {state} from {} for {:?}",
                        unavailability.start_ns, unavailability.duration_ns
                    )
                });
                return machines.collect();
            }
            "weights" => {
                let weights = self.state.weights();
                return weights.map(|(role, weight)| format!("{role} {weight}")).collect();
            }
            "trash" => {
                let agent = self.state.agent(&AgentId::parse(line.words[1]).unwrap()).unwrap();
                let trash = agent.trash();
                return trash.map(|((role, id), until)| format!("{role}/{id} {until}")).collect();
            }
            "usable" => {
                let agent = self.state.agent(&AgentId::parse(line.words[1]).unwrap()).unwrap();
                let reserved = agent.total.iter().filter(|it| it.is_reserved()).cloned();
                let usable = agent.usable(&Vec::from_iter(reserved));
                return vec![format!("{} may offer [{usable}]", agent.id)];
            }
            "terms" => {
                let agent = self.state.agent(&AgentId::parse(line.words[1]).unwrap());
                return super::lines::ownership::describe_ownership(
                    agent.unwrap(),
                    self.clock,
                    self.state.level(),
                );
            }
            "servers" => return super::lines::members::list_changes(&self.state),
            "drills" => return super::lines::drills::list_drills(&self.state),
            "elections" => return super::lines::drills::list_elections(&self.state),
            "settings" => return super::lines::administration::list_settings(&self.state),
            "accounts" => return super::lines::administration::list_accounts(&self.state),
            "help" => return self.help(),
            "frameworks" => return self.frameworks(),
            "tasks" => return self.tasks(&framework_id(line.words[1])),
            "feedback" => {
                let id = framework_id(line.words[1]);
                let statuses = self.state.unacknowledged_statuses(&id);
                return statuses.map(|status| status.to_string()).collect();
            }
            "instructions" => {
                let id = AgentId::parse(line.words[1]).unwrap();
                let item = self.state.instructions(&id);
                return item.map(|item| item.to_string()).collect();
            }
            "completed" => return self.completed(&framework_id(line.words[1])),
            "use" => return self.usage_lines(&AgentId::parse(line.words[1]).unwrap()),
            "compare" => return self.compare(&line),
            "try" => return self.dry_run(text),
            "why" => return self.explain(text),
            "pass" => {
                self.clock = self.clock + Duration::from_secs(line.words[1].parse().unwrap());
                return Vec::new();
            }
            "repeat" => return self.repeat(text),
            _ => {}
        }
        self.clock = self.clock + Duration::from_secs(1);
        let (response, effects) = self.apply(&command(text));
        self.check();
        let effects = effects.iter().map(|effect| format!("  {effect}"));
        std::iter::once(format!("{} {response}", self.index)).chain(effects).collect()
    }

    pub(crate) fn apply(&mut self, command: &Command) -> (Response, Vec<Effect>) {
        self.index += 1;
        let now = Moment { index: LogIndex(self.index), clock: self.clock, wall: self.clock };
        let before = self.state.snapshot();
        let predicted = match &command.kind {
            CommandKind::SetRule(rule) => Some(before.check_rule(rule)),
            _ => early_check_request(command).map(|item| before.check(&item)),
        };
        let (response, effects) = self.state.apply(now, command);
        if let Some(allowed) = &mut self.allowed_words {
            allowed.extend(word_pairs(&compact(command)));
            let mut hashed = compact(&response);
            hashed.extend(codec::chunks(&self.state.snapshot()).flatten());
            let found = word_pairs(&hashed).find(|it| !allowed.contains(it));
            assert_eq!(found, None, "`{}` replicates a sentence; use a `Code`", command.kind);
        }
        if command.key.is_none()
            && let Some(predicted) = predicted
        {
            let is_duplicate = matches!(
                &response,
                Response::Rejected(rejection)
                    if matches!(rejection.root(), Rejection::DuplicateOperation { .. })
            );
            let refused = matches!(response, Response::Rejected(_));
            assert!(predicted.is_err() == refused || is_duplicate, "the early check disagrees");
        }
        if let Response::Rejected(rejection) = &response {
            self.last_rejection = Some(rejection.clone());
            assert!(self.state.agents().eq(before.agents()), "a rejection changed an agent");
            assert!(self.state.operations().eq(before.operations()));
            assert!(self.state.transactions().eq(before.transactions()));
            assert!(self.state.frameworks().eq(before.frameworks()));
            assert!(self.state.quotas().eq(before.quotas()));
            assert_eq!(self.state.maintenance(), before.maintenance());
        }
        (response, effects)
    }

    fn repeat(&mut self, text: &str) -> Vec<String> {
        let mut parts = text.splitn(3, ' ').skip(1);
        let (times, pattern) = (parts.next().unwrap(), parts.next().unwrap());
        let mut last = None;
        for number in 1..=times.parse::<u64>().unwrap() {
            last = Some(self.apply(&command(&pattern.replace('#', &number.to_string()))).0);
        }
        self.check();
        last.map(|response| format!("{} {response}", self.index)).into_iter().collect()
    }

    fn show(&self, id: &str) -> Vec<String> {
        let Some(agent) = self.state.agent(&AgentId::parse(id).unwrap()) else {
            let gone = self.state.gone_agent(&AgentId::parse(id).unwrap());
            let description =
                gone.map(|gone| format!("gone at {}, held {}", gone.at, gone.resources));
            return vec![description.unwrap_or_else(|| format!("no agent {id}"))];
        };
        let mut lines = vec![agent.to_string(), format!("  total {}", agent.total)];
        let confirmed = agent.confirmed();
        if confirmed != agent.total {
            lines.push(format!("  confirmed {confirmed}"));
        }
        if !agent.used.is_empty() {
            lines.push(format!("  used {}", agent.used));
        }
        lines.extend(agent.pending.values().map(|record| format!("  {record}")));
        lines
    }

    fn reservations(&self, id: &str) -> Vec<String> {
        let agent = self.state.agent(&AgentId::parse(id).unwrap()).unwrap();
        agent.reservations().map(|(id, _, resources)| format!("{id} {resources}")).collect()
    }

    fn frameworks(&self) -> Vec<String> {
        let live = self.state.frameworks().map(ToString::to_string);
        let removed = self.state.completed_frameworks().map(|framework| {
            assert!(self.state.is_framework_removed(&framework.id));
            format!("removed {}", framework.id)
        });
        live.chain(removed).collect()
    }

    fn tasks(&self, id: &FrameworkId) -> Vec<String> {
        let mut all = self.state.frameworks().chain(self.state.completed_frameworks());
        let framework = all.find(|framework| framework.id == *id).unwrap();
        let tasks = framework.tasks.values().map(ToString::to_string);
        let completed = framework.completed_tasks.values().map(|task| format!("completed {task}"));
        tasks.chain(completed).collect()
    }

    fn completed(&self, id: &FrameworkId) -> Vec<String> {
        let kept = &self.state.framework(id).unwrap().completed_tasks;
        let (first, last) = (kept.first().unwrap().1, kept.last().unwrap().1);
        vec![format!("{} completed, {} to {}", kept.size(), first.task_id, last.task_id)]
    }

    fn usage_lines(&self, id: &AgentId) -> Vec<String> {
        let agent = self.state.agent(id).unwrap();
        let usage =
            agent.used_by.iter().map(|((id, role), used)| format!("{id} as {role}: {used}"));
        let executors = agent.executors.keys().map(|name| format!("executor {name}"));
        let stopping = agent.stopping.iter().map(|(process, _)| format!("stopping {process}"));
        let mut lines: Vec<String> = usage.chain(executors).chain(stopping).collect();
        lines.push(format!("unconfirmed {}", agent.unconfirmed()));
        lines
    }

    fn compare(&self, line: &Line<'_>) -> Vec<String> {
        let registration = registration(line.words[1], line);
        let outcome = match compare(&self.state, &registration) {
            Comparison::Admit => "admit",
            Comparison::Unchanged { .. } => "unchanged",
            Comparison::Confirm { .. } => "confirm",
            Comparison::Change(_) => "change",
            Comparison::Refuse(_) => "refuse",
        };
        let item = stop_unwanted(&self.state, &registration);
        let item = item.iter().map(|item| format!("  instruct {item}"));
        std::iter::once(outcome.to_owned()).chain(item).collect()
    }

    fn quotas(&self) -> Vec<String> {
        let consumption = self.state.consumption(self.state.quotas().map(|(role, _)| role));
        let quotas = self.state.quotas().map(|(role, quota)| {
            let consumed = consumption[role].iter();
            let consumed: Vec<String> =
                consumed.map(|(name, amount)| format!("{name}:{amount}")).collect();
            let consumed =
                if consumed.is_empty() { "nothing".to_owned() } else { consumed.join(";") };
            format!("{role} {quota} consumes {consumed}")
        });
        quotas.collect()
    }

    /// Compares the lookup of withheld resources with their full list.
    fn check_withheld(&self) {
        for agent in self.state.agents() {
            let all: Vec<Resource> = agent.total.iter().cloned().collect();
            assert_eq!(agent.withheld_among(&all), agent.withheld().subset(&all));
        }
    }

    /// Recomputes consumption: a role's and its subroles' reservations, plus their unreserved
    /// usage.
    fn check_consumption(&self) {
        let is_within = |role: &Role, top: &Role| role == top || role.is_strict_subrole_of(top);
        let tops: BTreeSet<Role> = self
            .state
            .agents()
            .flat_map(|agent| agent.total.iter().filter_map(Resource::reservation_role))
            .map(|role| role.ancestors().last().unwrap_or_else(|| role.clone()))
            .collect();
        for (top, consumed) in self.state.consumption(&tops) {
            let mut sum = Quantities::default();
            for agent in self.state.agents().filter(|it| it.is_counted() || self.state.level() > 9)
            {
                let is_own =
                    |r: &Resource| r.reservation_role().is_some_and(|role| is_within(role, &top));
                let is_scalar = |r: &Resource| r.value.as_scalar().is_some();
                let reserved = agent.total.filter(|r| is_scalar(r) && is_own(r));
                sum.add(&Quantities::from(&reserved));
                for ((_, role), used) in agent.used_by.iter() {
                    let plain = used.filter(|r| is_scalar(r) && !r.is_reserved() && !r.revocable);
                    if !is_within(role, &top) || !agent.is_counted() {
                        continue;
                    }
                    sum.add(&Quantities::from(&plain));
                }
            }
            assert_eq!(consumed, sum, "{top}");
        }
    }

    fn help(&self) -> Vec<String> {
        let refused = self.last_rejection.as_ref().unwrap();
        vec![
            format!("{} wanted [{}]", refused.object(), refused.wanted().join("; ")),
            format!("  available [{}]", refused.available().join("; ")),
            format!("  blocked by [{}]", refused.blocked_by().join("; ")),
            format!("  hint: {}", refused.hint()),
        ]
    }

    fn dry_run(&self, text: &str) -> Vec<String> {
        let (line, members) = (Line::new(text), members(text, 1));
        let principal = line.principal();
        let item = OperationRequest {
            principal: principal.as_ref(),
            if_versions: line.versions(),
            operations: members.iter().map(|(id, operation)| (id, operation)).collect(),
            kind: if members.len() == 1 { RequestKind::Single } else { RequestKind::Transaction },
        };
        let DryRun { changes, failing } = self.state.dry_run(&item);
        let failing = failing.iter().map(|failed| match failed.position {
            Some(position) => format!("operations[{position}]: {}", failed.rejection),
            None => failed.rejection.to_string(),
        });
        let changes = changes.iter().flat_map(|change| {
            let head = format!("{} at version {}", change.agent_id, change.resource_version);
            let removed = change.removed.iter().map(|resource| format!("  - {resource}"));
            let added = change.added.iter().map(|resource| format!("  + {resource}"));
            std::iter::once(head).chain(removed).chain(added)
        });
        failing.chain(changes).collect()
    }

    fn explain(&self, text: &str) -> Vec<String> {
        let principal = Line::new(text).principal();
        let operations: Vec<Operation> =
            members(text, 1).into_iter().map(|(_, operation)| operation).collect();
        let agents = self.state.agents().map(|agent| {
            match self.state.explain(principal.as_ref(), &agent.id, &operations) {
                None => format!("{} would do it", agent.id),
                Some(OperationExplanation { rejection, reserved }) => {
                    let reserved: Resources = reserved.into_iter().collect();
                    format!("{}: {rejection}; reserved [{reserved}]", agent.id)
                }
            }
        });
        agents.collect()
    }

    pub(crate) fn check(&self) {
        for agent in self.state.agents() {
            let unsettled = agent.pending.values().filter(|record| !record.is_settled());
            let fold = fold(agent.confirmed(), unsettled.map(|record| &record.operation));
            assert_eq!((&fold.total, fold.failed.as_slice()), (&agent.total, [].as_slice()));
            assert_eq!(agent.total.quantities(), agent.base.quantities());
            let issued = (agent.confirmed_seq.0 + 1..agent.next_seq.0).map(Seq);
            assert!(agent.pending.keys().copied().eq(issued), "orders are dense");
            for (used, count) in agent.used.entries() {
                let count = if used.shared { 1 } else { count };
                let used: Resources = vec![(used.clone(), count)].into();
                assert!(agent.total.contains(&used), "{used} is used but not in the total");
            }
        }
        self.check_consumption();
        self.check_withheld();
        let decoded = codec::from_chunks(codec::chunks(&self.state.snapshot())).unwrap();
        assert_eq!(decoded, self.state);
    }
}

/// Returns the request that the leader would check before proposing this command.
fn early_check_request(command: &Command) -> Option<OperationRequest<'_>> {
    let (operations, kind) = match &command.kind {
        CommandKind::Operate { agent_id, operation, .. } => {
            (vec![(agent_id, operation)], RequestKind::Single)
        }
        CommandKind::Transact { members, .. } => (
            members.iter().map(|m| (&m.agent_id, &m.operation)).collect(),
            RequestKind::Transaction,
        ),
        _ => return None,
    };
    let principal = command.principal.as_ref();
    Some(OperationRequest { principal, if_versions: command.if_versions.clone(), operations, kind })
}

fn compact(value: &impl serde::Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    msgpack::try_append_compact(&mut bytes, value).unwrap();
    bytes
}

fn shortfall(agent: &master_state::Agent) -> String {
    let (over, usable) = (agent.overcommitted(), agent.usable(&agent.info.resources));
    format!("{} exceeds its machine by [{over}], and may offer [{usable}]", agent.id)
}
