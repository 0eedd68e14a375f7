//! Whether each master could lead, and whether it could take part in a commit.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The results of the masters' probes, as one master knows them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Fitness {
    /// One entry for each member.
    pub masters: Vec<MasterFitness>,
    /// The number of voters that the cluster can lose now, whichever they are. Null if unknown.
    pub failures_tolerated: Option<u32>,
    /// The paths to and from connected agents that are broken for every master.
    pub agent_faults: Vec<FitnessFault>,
    /// Whether the test entry of `commit=true` was committed and applied. Only a leader tests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commits: Option<bool>,
    /// The current stall of the responding master.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stall: Option<MasterStall>,
    /// The last stall for which it gave way as leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resignation: Option<MasterStall>,
    /// The files in which the responding master has found damage since its start.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub damaged_files: Vec<DamagedFile>,
}

/// A file of a master whose data did not match its checksums.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct DamagedFile {
    /// The path on the master's host.
    pub path: String,
    /// The last damage that was found in it.
    pub message: String,
    /// Whether the master has replaced or purged the damaged data.
    pub repaired: bool,
}

/// A part of the path of a write that makes no progress.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct MasterStall {
    /// The part, such as `disk`, `event_loop` or `large_packets`.
    pub cause: String,
    /// The observation.
    pub message: String,
    /// The duration of a current stall, or the time since a resignation.
    pub seconds: f64,
}

impl Fitness {
    /// Returns the entry of a member.
    #[must_use]
    pub fn master(&self, id: u64) -> Option<&MasterFitness> {
        self.masters.iter().find(|master| master.id == id)
    }

    /// Returns the state of a member, which is unknown without an entry.
    #[must_use]
    pub fn state(&self, id: u64) -> FitnessState {
        self.master(id).map_or(FitnessState::Unknown, |master| master.state)
    }

    /// Returns whether a member is known to be a spare.
    #[must_use]
    pub fn is_spare(&self, id: u64) -> bool {
        self.master(id).is_some_and(|master| master.spare == Some(true))
    }
}

/// Whether one master could lead.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct MasterFitness {
    /// The master's id.
    pub id: u64,
    /// The result.
    pub state: FitnessState,
    /// The time since its last round of probes. Null without a report.
    pub age_seconds: Option<f64>,
    /// Why it is unfit, or else why its state is unknown.
    pub faults: Vec<FitnessFault>,
    /// Whether this voter could take part in a commit now. Null for a learner, or if unknown.
    pub spare: Option<bool>,
    /// Why `spare` is false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<String>,
    /// The share, from 0 to 1, of the heartbeats of the last 30 s that it answered late. Only the
    /// leader knows it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub late_heartbeats: Option<f64>,
}

impl MasterFitness {
    /// Derives the state from the worst faults, and drops the others.
    #[must_use]
    pub fn new(id: u64, age_seconds: Option<f64>, mut faults: Vec<FitnessFault>) -> Self {
        let state = faults.iter().map(|it| it.cause.state()).max().unwrap_or(FitnessState::Fit);
        faults.retain(|fault| fault.cause.state() == state);
        Self { id, state, age_seconds, faults, spare: None, obstacle: None, late_heartbeats: None }
    }

    /// Joins the messages of the faults.
    #[must_use]
    pub fn reasons(&self) -> String {
        self.faults.iter().map(|fault| fault.message.as_str()).collect::<Vec<_>>().join("; ")
    }
}

string_enum! {
    /// Old or missing evidence gives `unknown`.
    FitnessState {
        Fit = "fit",
        Unknown = "unknown",
        Unfit = "unfit",
    } else Unknown
}

/// A test that failed or has no result.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct FitnessFault {
    /// The kind of fault.
    pub cause: FitnessCause,
    /// The observation.
    pub message: String,
}

impl FitnessFault {
    /// Creates a fault.
    #[must_use]
    pub fn new(cause: FitnessCause, message: impl Into<String>) -> Self {
        Self { cause, message: message.into() }
    }
}

string_enum! {
    /// The kind of a fault. The last four leave a master's state unknown.
    FitnessCause {
        PeerPath = "peer_path",
        PathToAgent = "path_to_agent",
        PathFromAgent = "path_from_agent",
        SecretsKey = "secrets_key",
        DiskFull = "disk_full",
        DiskStalled = "disk_stalled",
        Diverged = "diverged",
        Certificate = "certificate",
        Clock = "clock",
        Pending = "pending",
        AgentsUntested = "agents_untested",
        NoContact = "no_contact",
        NoReport = "no_report",
    } else NoReport
}

impl FitnessCause {
    const fn state(self) -> FitnessState {
        match self {
            Self::Pending | Self::AgentsUntested | Self::NoContact | Self::NoReport => {
                FitnessState::Unknown
            }
            _ => FitnessState::Unfit,
        }
    }
}

impl crate::Server {
    /// Returns the faults of this master's disk and of its copy of the state.
    #[must_use]
    pub fn storage_faults(&self) -> Vec<FitnessFault> {
        let full = self.disk_full.then(|| (FitnessCause::DiskFull, "its disk is full".to_owned()));
        let stalled = self.disk_stalled_seconds.map(|seconds| {
            (FitnessCause::DiskStalled, format!("its disk has not answered for {seconds:.0} s"))
        });
        let diverged = self.quarantine.as_ref().map(|_| {
            let message = "its state differs from the majority's and is being rebuilt";
            (FitnessCause::Diverged, message.to_owned())
        });
        let all = [full, stalled, diverged].into_iter().flatten();
        all.map(|(cause, message)| FitnessFault { cause, message }).collect()
    }
}

impl crate::SecretKeys {
    /// Returns the fault of a master with these keys, if any.
    #[must_use]
    pub fn fault(&self) -> Option<FitnessFault> {
        let message = format!("it cannot decrypt secrets: {}", self.error.as_ref()?);
        Some(FitnessFault { cause: FitnessCause::SecretsKey, message })
    }
}
