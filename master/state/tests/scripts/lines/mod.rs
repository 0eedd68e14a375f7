//! Parses script lines into commands. A line consists of positional words and `name=value`
//! arguments.
//!
//! ```text
//! form CLUSTER                       lead MASTER ADDRESS TERM
//! register WORKDIR declares=LIST [boot=N] [id=AGENT] [host=NAME] [applied=SEQ] [holds=LIST]
//!     [settled=SEQ:OP[!reason],…] [fence=CLUSTER/INCARNATION/TERM]
//!     [tasks=FRAMEWORK/TASK:STATE,…] [executors=FRAMEWORK/EXECUTOR,…] [copy=WORKDIR/ROLE/ID]
//! reserve|unreserve|create|destroy AGENT OP LIST [from=LIST]
//! grow|shrink AGENT OP VOLUME by=AMOUNT
//! transact TX AGENT VERB LIST [by=…] | AGENT VERB LIST …
//! confirm AGENT UPTO [SEQ!reason …]
//! diverge AGENT foreign=LIST missing=LIST [applied=SEQ holds=LIST]
//! reconcile AGENT applied=SEQ holds=LIST [adopt=LIST] [forget=LIST] [recreate=LIST]
//! incarnation NUMBER
//! safeguard AGENT protect|unprotect|restore|trash LIST [for=SECONDS]
//! finish-restore
//! empty AGENT OP ROLE/VOLUME until=SECONDS
//! quota ROLE [guarantee=LIST] [limit=LIST] | ROLE … [force=yes] [prior=without|with]
//! weigh ROLE:WEIGHT … · guard ROLE · unguard ROLE
//! maintain [MACHINE … from=NANOS [for=NANOS] | MACHINE … from=NANOS …]
//! down MACHINE … · up MACHINE …
//! ```
//!
//! Every command accepts `as=PRINCIPAL`, `key=KEY` and `if=AGENT:VERSION,…`. In a reason, `_` means
//! a space.
//!
//! - `notation.rs`: the resource notation of LIST
//! - `agents.rs`: agent lifecycle commands
//! - `schedulers.rs`: framework and task commands
//! - `ownership.rs`: lease and purge commands
//! - `drills.rs`: drills and elections
//! - `administration.rs`: shared settings and the principals of frameworks
//! - `moves.rs`: moves
//! - `members.rs`: membership changes

pub(crate) mod administration;
mod agents;
pub(crate) mod drills;
pub(crate) mod members;
mod moves;
pub(crate) mod notation;
pub(crate) mod ownership;
pub(crate) mod schedulers;

use std::collections::BTreeMap;
use std::time::Duration;

use agent_protocol::copy::{CopyReport, CopyStamp};
use agent_protocol::disk::FailedDisk;
use agent_protocol::message::{AgentInfo, Domain, Fence, OrderResult, Outcome, Registration};
use agent_protocol::transfer::Scheme;
use resources::cluster::capability::Features;
use resources::cluster::machine::{MachineId, Unavailability, Window};
use resources::cluster::quota::{Quota, QuotaConfig};
use resources::operation::Operation;
use resources::resource::quantity::{Limits, Quantities};
use resources::set::Resources;
use resources::types::id::{
    AgentId, CheckpointId, ClusterId, Incarnation, MasterId, OperationId, Principal, Seq, Term,
    VolumeId, VolumeUid,
};
use resources::types::role::Role;
use resources::types::time::Timestamp;

use master_state::agents::reconcile::{Choice, DiskState};
use master_state::cluster::maintenance::MaintenanceUpdate;
use master_state::cluster::quota::{QuotaPrecondition, QuotaUpdate};
use master_state::cluster::rules::Rule;
use master_state::cluster::weights::WeightUpdate;
use master_state::command::restore::RestoreCommand;
use master_state::command::{Command, CommandKind, IdempotencyKey, SourceAddr};
use master_state::operations::transactions::{Member, TransactionId};
use master_state::reservations::owner_guard::GuardUpdate;
use master_state::reservations::safeguards::SafeguardAction;

use self::notation::{amount, list};

/// A line split into positional words and `name=value` arguments.
pub(crate) struct Line<'a> {
    pub(crate) words: Vec<&'a str>,
    pub(crate) named: BTreeMap<&'a str, &'a str>,
}

impl<'a> Line<'a> {
    pub(crate) fn new(line: &'a str) -> Self {
        let is_named = |word: &&str| word.split_once('=').is_some_and(|(n, _)| is_name(n));
        let (named, words) = line.split_whitespace().partition::<Vec<_>, _>(is_named);
        let named = named.into_iter().map(|word| word.split_once('=').unwrap()).collect();
        Self { words, named }
    }
    pub(crate) fn number(&self, name: &str, default: u64) -> u64 {
        self.named.get(name).map_or(default, |text| text.parse().unwrap())
    }
    pub(crate) fn text(&self, name: &str) -> &str {
        self.named.get(name).copied().unwrap_or_default()
    }
    pub(crate) fn principal(&self) -> Option<Principal> {
        self.named.get("as").map(|name| Principal::new(*name))
    }
    pub(crate) fn key(&self) -> Option<IdempotencyKey> {
        self.named.get("key").map(|key| IdempotencyKey::parse(*key).unwrap())
    }
    pub(crate) fn versions(&self) -> BTreeMap<AgentId, u64> {
        let pairs = self.text("if").split(',').filter_map(|pair| pair.rsplit_once(':'));
        pairs.map(|(id, version)| (AgentId::parse(id).unwrap(), version.parse().unwrap())).collect()
    }
}

fn is_name(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_lowercase())
}

/// Parses a line into a command.
pub(crate) fn command(text: &str) -> Command {
    let line = Line::new(text);
    Command {
        details: None,
        principal: line.principal(),
        source: SourceAddr("script".into()),
        key: line.key(),
        if_versions: line.versions(),
        kind: match line.words[0] {
            "transact" => transaction(text),
            "accept" => schedulers::accept(text),
            "quota" | "weigh" | "guard" | "unguard" | "maintain" | "down" | "up" => {
                CommandKind::SetRule(Box::new(rule(text)))
            }
            _ => agents::kind(&line)
                .or_else(|| schedulers::kind(&line))
                .or_else(|| ownership::kind(&line))
                .or_else(|| drills::kind(&line))
                .or_else(|| administration::kind(&line))
                .or_else(|| moves::kind(&line))
                .or_else(|| members::kind(&line))
                .unwrap_or_else(|| kind(&line)),
        },
    }
}

fn transaction(text: &str) -> CommandKind {
    let id = Line::new(text).words[1].to_owned();
    let members = members(text, 2).into_iter().zip(1..).map(|((agent_id, operation), number)| {
        let operation_id = OperationId::parse(format!("{id}.{number}")).unwrap();
        Member { agent_id, operation_id, operation }
    });
    let transaction_id = TransactionId::parse(&*id).unwrap();
    CommandKind::Transact { transaction_id, members: members.collect() }
}

/// Parses machines, each a hostname or an IPv4 address.
fn machines(words: &[&str]) -> Vec<MachineId> {
    let machine = |word: &&str| match word.parse::<std::net::Ipv4Addr>() {
        Ok(_) => MachineId::parse(None, Some(word)).unwrap(),
        Err(_) => MachineId::parse(Some(word), None).unwrap(),
    };
    words.iter().map(machine).collect()
}

fn windows(text: &str) -> Vec<Window> {
    let text = text.strip_prefix("maintain").unwrap_or_default().trim();
    let parts = text.split(" | ").filter(|part| !part.is_empty());
    let window = |part: &str| {
        let line = Line::new(part);
        let number = |name: &str| line.named.get(name).map(|text| text.parse().unwrap());
        let start_ns = number("from").unwrap();
        let unavailability = Unavailability { start_ns, duration_ns: number("for") };
        Window { machines: machines(&line.words), unavailability }
    };
    parts.map(window).collect()
}

/// Parses a `quota`, `weigh`, `guard`, `unguard`, `maintain`, `down` or `up` line.
pub(crate) fn rule(text: &str) -> Rule {
    let line = Line::new(text);
    match line.words[0] {
        verb @ ("guard" | "unguard") => {
            let role = Role::parse(line.words[1]).unwrap();
            return Rule::Guard(GuardUpdate { role, is_guarded: verb == "guard" });
        }
        "maintain" => return Rule::Maintenance(MaintenanceUpdate::Schedule(windows(text))),
        "down" => return Rule::Maintenance(MaintenanceUpdate::Start(machines(&line.words[1..]))),
        "up" => return Rule::Maintenance(MaintenanceUpdate::Stop(machines(&line.words[1..]))),
        _ => {}
    }
    if line.words[0] == "weigh" {
        let weights = line.words[1..].iter().map(|word| {
            let (role, weight) = word.rsplit_once(':').unwrap();
            (Role::parse(role).unwrap(), weight.parse().unwrap())
        });
        return Rule::Weights(WeightUpdate { weights: weights.collect() });
    }
    let configs = text.strip_prefix("quota ").unwrap_or_default().split(" | ").map(|part| {
        let line = Line::new(part);
        let quota = Quota {
            guarantees: Quantities::parse(line.text("guarantee")).unwrap(),
            limits: Limits::parse(line.text("limit")).unwrap(),
        };
        QuotaConfig { role: Role::parse(line.words[0]).unwrap(), quota }
    });
    let prior = match line.text("prior") {
        "without" => QuotaPrecondition::Without,
        "with" => QuotaPrecondition::With,
        _ => QuotaPrecondition::Any,
    };
    let force = line.named.contains_key("force");
    Rule::Quota(QuotaUpdate { configs: configs.collect(), force, prior })
}

/// Parses `AGENT VERB LIST … | AGENT VERB LIST …` after the first `skipped` words.
pub(crate) fn members(text: &str, skipped: usize) -> Vec<(AgentId, Operation)> {
    let members = text.split(" | ").zip(0..).map(|(member, at)| {
        let line = Line::new(member);
        let words = if at == 0 { &line.words[skipped..] } else { &line.words[..] };
        let [agent_id, verb, list] = words else { return None };
        Some((AgentId::parse(*agent_id).unwrap(), operation(verb, list, &line)))
    });
    members.flatten().collect()
}

fn kind(line: &Line<'_>) -> CommandKind {
    let word = |at: usize| line.words[at];
    let agent_id = || AgentId::parse(word(1)).unwrap();
    match word(0) {
        "form" => CommandKind::FormCluster { cluster_id: ClusterId::parse(word(1)).unwrap() },
        "lead" => CommandKind::AnnounceLeader {
            master_id: MasterId(word(1).parse().unwrap()),
            advertise: word(2).to_owned(),
            term: Term(word(3).parse().unwrap()),
        },
        "register" => CommandKind::RegisterAgent(Box::new(registration(word(1), line))),
        "confirm" => CommandKind::Confirm {
            agent_id: agent_id(),
            upto: Seq(word(2).parse().unwrap()),
            exceptions: line.words[3..].iter().map(|word| failure(word)).collect(),
        },
        "diverge" => CommandKind::RecordDivergence {
            agent_id: agent_id(),
            foreign: list(line.text("foreign")),
            missing: list(line.text("missing")),
            held: line.named.get("holds").map(|_| disk_state(line)),
        },
        "reconcile" => CommandKind::Reconcile {
            agent_id: agent_id(),
            held: disk_state(line),
            choices: ["adopt", "forget", "recreate"]
                .iter()
                .flat_map(|word| choices(line, word))
                .collect(),
        },
        "safeguard" => CommandKind::Safeguard {
            agent_id: agent_id(),
            action: match word(2) {
                "protect" => SafeguardAction::Protect,
                "unprotect" => SafeguardAction::Unprotect,
                "restore" => SafeguardAction::Restore,
                "trash" => {
                    SafeguardAction::Trash { grace: Duration::from_secs(line.number("for", 0)) }
                }
                other => panic!("no such safeguard action: {other}"),
            },
            volumes: list(word(3)),
        },
        "empty" => CommandKind::EmptyTrash {
            agent_id: agent_id(),
            operation_id: OperationId::parse(word(2)).unwrap(),
            volume: {
                let (role, id) = word(3).rsplit_once('/').unwrap();
                (Role::parse(role).unwrap(), id.parse().unwrap())
            },
            until: Timestamp::from_nanos(line.number("until", 0) * 1_000_000_000),
        },
        "raise" => CommandKind::RaiseLevel { level: word(1).parse().unwrap() },
        "finish-restore" => CommandKind::Restore(RestoreCommand::Finish { is_forced: false }),
        "claim-agents" => {
            let rival = line.words.get(1).map(|it| Incarnation(it.parse().unwrap()));
            CommandKind::Restore(RestoreCommand::Claim { rival })
        }
        "incarnation" => {
            CommandKind::NewIncarnation { incarnation: Incarnation(word(1).parse().unwrap()) }
        }
        name => CommandKind::Operate {
            agent_id: agent_id(),
            operation_id: OperationId::parse(word(2)).unwrap(),
            operation: operation(name, word(3), line),
        },
    }
}

/// Parses a reported disk state: `applied=SEQ holds=LIST`.
fn disk_state(line: &Line<'_>) -> DiskState {
    let holds: Resources = list(line.text("holds")).into_iter().collect();
    DiskState { applied_seq: Seq(line.number("applied", 0)), digest: holds.digest() }
}

fn choices(line: &Line<'_>, word: &str) -> Vec<Choice> {
    let choice = match word {
        "adopt" => Choice::Adopt,
        "forget" => Choice::Forget,
        _ => Choice::Recreate,
    };
    list(line.text(word)).into_iter().map(choice).collect()
}

/// Builds an operation from its verb and resource list.
pub(crate) fn operation(verb: &str, resources: &str, line: &Line<'_>) -> Operation {
    let mut resources = list(if resources == "nothing" { "" } else { resources });
    match verb {
        "reserve" => Operation::Reserve { resources, source: list(line.text("from")) },
        "unreserve" => Operation::Unreserve { resources },
        "create" => Operation::Create { volumes: resources },
        "destroy" => Operation::Destroy { volumes: resources },
        "grow" => {
            let (volume, addition) = (resources.remove(0), list(line.text("by")).remove(0));
            Operation::Grow { volume: volume.into(), addition: addition.into() }
        }
        "shrink" => {
            let volume = resources.remove(0).into();
            Operation::Shrink { volume, subtract: amount(line.text("by")) }
        }
        other => panic!("no such command: {other}"),
    }
}

pub(crate) fn failure(word: &str) -> (Seq, String) {
    let (seq, reason) = word.split_once('!').unwrap();
    (Seq(seq.parse().unwrap()), reason.replace('_', " "))
}

/// Parses a registration.
pub(crate) fn registration(work_dir: &str, line: &Line<'_>) -> Registration {
    let declares = list(line.named["declares"]);
    let holds: Resources = match line.named.get("holds") {
        Some(holds) => list(holds).into_iter().collect(),
        None => declares.iter().cloned().collect(),
    };
    let host = line.named.get("host").copied().unwrap_or("h1");
    let fence = line.named.get("fence").map(|text| {
        let parts: Vec<&str> = text.split('/').collect();
        Fence {
            cluster_id: ClusterId::parse(parts[0]).unwrap(),
            incarnation: Incarnation(parts[1].parse().unwrap()),
            term: Term(parts[2].parse().unwrap()),
        }
    });
    Registration {
        checkpoint_id: CheckpointId::parse(work_dir).unwrap(),
        boot_counter: line.number("boot", 1),
        transfer_scheme: line.named.get("transfers").map(|_| Scheme::Http),
        features: line.named.get("seen").map_or(Features::NONE, |_| Features::POSITIONS),
        seen_version: line.named.get("seen").map(|text| text.parse().unwrap()),
        ahead_of: line.named.get("ahead").map(|text| Term(text.parse().unwrap())),
        copies: Vec::from_iter(line.named.get("copy").map(|text| copy_report(text))),
        process_nonce: line.named.get("nonce").map(|text| text.parse().unwrap()),
        agent_id: line.named.get("id").map(|id| AgentId::parse(*id).unwrap()),
        fence,
        info: AgentInfo {
            hostname: host.to_owned(),
            host: host.to_owned(),
            port: 5051,
            version: "0.1.0".to_owned(),
            attributes: Vec::new(),
            resources: declares.into(),
            shortfall: line.named.get("lacks").map(|text| list(text)).unwrap_or_default(),
            domain: line
                .named
                .get("region")
                .map(|&name| Box::new(Domain { region: name.into(), zone: "a".into() })),
        },
        applied_seq: Seq(line.number("applied", 0)),
        resources_digest: match line.named.get("digest") {
            None => holds.digest(),
            Some(&"quick") => holds.quick_digest(),
            Some(other) => panic!("no such digest: {other}"),
        },
        settled: settled(line.named.get("settled").unwrap_or(&"")),
        unavailable: line.named.get("unavailable").map(|text| list(text)).unwrap_or_default(),
        unavailable_bits: Vec::new(),
        failed_disks: Vec::from_iter(line.named.get("failed").map(|path| FailedDisk {
            root: None,
            path: path.to_string(),
            error: "I/O error".to_owned(),
        })),
        tasks: schedulers::task_reports(line.text("tasks")),
        executors: schedulers::executor_names(line.text("executors")),
        imported: line.named.get("imported").map(|text| list(text)),
    }
}

/// Parses `WORKDIR/ROLE/ID`: a copy of the volume which that agent had before volumes got uids.
fn copy_report(text: &str) -> CopyReport {
    let [work_dir, role, id] = Vec::from_iter(text.split('/'))[..] else { panic!("{text}") };
    let (place, volume_id) = (CheckpointId::parse(work_dir).unwrap(), VolumeId::parse(id).unwrap());
    let uid = Some(VolumeUid::derive(&place, role, &volume_id, [0, 0]));
    let stamp = CopyStamp { uid, ..CopyStamp::default() };
    CopyReport { role: role.parse().unwrap(), volume_id, stamp, is_in_use: false }
}

fn settled(text: &str) -> Vec<OrderResult> {
    let parts = text.split(',').filter(|part| !part.is_empty());
    let parts = parts.map(|part| {
        let (seq, rest) = part.split_once(':').unwrap();
        let (operation_id, outcome) = match rest.split_once('!') {
            None => (rest, Outcome::Finished),
            Some((id, reason)) => (id, Outcome::Failed { reason: reason.replace('_', " ") }),
        };
        OrderResult {
            seq: Seq(seq.parse().unwrap()),
            operation_id: OperationId::parse(operation_id).unwrap(),
            outcome,
        }
    });
    parts.collect()
}
