//! The input of the checks, and the reads that gather it from masters of any release.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use schema::mesos::Raw;
use schema::routes::{self, Endpoint};
use schema::{
    AgentPresence, AgentRow, BackupHealth, BackupJob, Certificate, Diagnostics, DrainStatus,
    DrillResults, Fitness, Found, Leader, MasterSettings, Member, MoveStatus, Remedy, RemedyTopic,
    Row, SecretKeys, Server, ServiceStatus, SharedSettings, Steps, VolumeRow,
};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::finding::Subject;

/// The feature level of the first release that reports settings and the results of drills.
const SETTINGS_AND_DRILLS: u32 = 16;

/// The public API of a cluster, with the caller's credentials.
pub trait Source: Sync {
    /// Reads `path` from the master at an address, or else from the leader.
    fn read(
        &self,
        address: Option<&str>,
        path: &str,
    ) -> impl Future<Output = Result<Value, ReadError>> + Send;
}

/// A read that gave no usable answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReadError {
    /// The master's release lacks the route.
    Unsupported,
    /// The caller lacks credentials or a permission.
    Denied,
    /// Any other failure.
    Failed(String),
}

impl ReadError {
    /// Classifies an error response.
    #[must_use]
    pub fn of_status(status: u16, message: String) -> Self {
        match status {
            // An unknown route falls to `/api/v1`, which takes only POST and only on the leader.
            307 | 404 | 405 => Self::Unsupported,
            401 | 403 => Self::Denied,
            _ => Self::Failed(message),
        }
    }
}

/// The reason that a master has not given its status. Only a silent master may be down.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProbeError {
    /// No CA that this client trusts has signed its certificate.
    Untrusted(String),
    /// The TLS handshake failed in another way, or the master rejected the request.
    Rejected(String),
    /// There was no usable answer.
    Silent(String),
}

impl ProbeError {
    /// Classifies an error response. A 5xx may come from a load balancer without a master.
    #[must_use]
    pub const fn of_status(status: u16, message: String) -> Self {
        if matches!(status, 400..500) { Self::Rejected(message) } else { Self::Silent(message) }
    }

    /// Returns the message.
    #[must_use]
    pub fn text(&self) -> &str {
        let (Self::Untrusted(text) | Self::Rejected(text) | Self::Silent(text)) = self;
        text
    }
}

/// The result of querying one master.
#[derive(Debug)]
pub struct Master {
    /// Its public address.
    pub address: String,
    /// Its status, or the error.
    pub response: Result<Raw<Server>, ProbeError>,
    /// The duration of a request.
    pub round_trip: Option<Duration>,
    /// Seconds by which its clock is ahead of this machine's.
    pub clock_ahead: Option<f64>,
}

/// An absent agent, and the later one that runs at its address.
#[derive(Debug, serde::Deserialize)]
pub(crate) struct AbsentAgent {
    pub(crate) id: String,
    pub(crate) displaced_by: Option<String>,
}

impl Row for AbsentAgent {
    const KIND: schema::SearchKind = schema::SearchKind::Agents;
}

/// The data gathered from a cluster.
#[derive(Debug, Default)]
pub struct Survey {
    /// Each master's `/api/v1/server`.
    pub masters: Vec<Master>,
    /// The entries of `/api/v1/servers`.
    pub members: Vec<Member>,
    /// Whether the leader that the masters name serves no read.
    pub is_leader_silent: bool,
    /// The number of agents.
    pub agent_count: usize,
    /// The unhealthy agents.
    pub(crate) agents: Vec<AgentRow>,
    pub(crate) absent_agents: Vec<AbsentAgent>,
    /// The number of further unhealthy agents.
    pub(crate) agents_omitted: usize,
    /// The fullest volumes, fullest first.
    pub(crate) volumes: Vec<VolumeRow>,
    pub(crate) unavailable_volumes: Vec<VolumeRow>,
    /// The volumes that a move, a restore or an import has yet to fill.
    pub(crate) incoming_volumes: Vec<VolumeRow>,
    /// The masters' certificates, each with the address of its master.
    pub(crate) certificates: Vec<(String, Certificate)>,
    /// The masters' keys for secrets, in the same form.
    pub(crate) secret_keys: Vec<(String, SecretKeys)>,
    /// Each master's view of the fitness of all, by its id.
    pub(crate) fitness: BTreeMap<u64, Fitness>,
    /// The settings of the members that report them, by id.
    pub(crate) settings: BTreeMap<u64, MasterSettings>,
    pub(crate) shared_settings: SharedSettings,
    pub(crate) drills: DrillResults,
    pub(crate) diagnostics: Diagnostics,
    /// `None` if they could not be read.
    pub(crate) services: Option<Vec<ServiceStatus>>,
    pub(crate) moves: Vec<MoveStatus>,
    pub(crate) drains: Vec<DrainStatus>,
    pub(crate) backups: Vec<BackupHealth>,
    pub(crate) backup_jobs: Vec<BackupJob>,
    /// The reads that failed, each with the name of what it was for.
    pub(crate) gaps: Vec<(Subject, String, ReadError)>,
}

impl Survey {
    /// Returns whether a master has reported a full disk.
    pub(crate) fn is_disk_full(&self, id: u64) -> bool {
        self.servers().any(|it| it.id == id && it.disk_full)
    }

    /// The answers of the masters that gave one.
    pub(crate) fn servers(&self) -> impl Iterator<Item = &Server> {
        self.masters.iter().filter_map(|master| master.response.as_deref().ok())
    }

    pub(crate) fn remedies(&self, topic: RemedyTopic) -> impl Iterator<Item = &Remedy> {
        self.diagnostics.remedies.iter().flatten().filter(move |it| it.topic == topic)
    }

    /// Returns the leader's steps for some subjects, if it has any.
    pub(crate) fn steps(&self, topic: RemedyTopic, subjects: &[&str]) -> Option<Steps> {
        merged(self.remedies(topic).filter(|it| subjects.contains(&it.subject.as_str())))
    }

    /// Returns the leader reported with the highest term, unless it is silent.
    #[must_use]
    pub fn leader(&self) -> Option<&Leader> {
        self.reported_leader().filter(|_| !self.is_leader_silent)
    }

    /// Returns the leader reported with the highest term, even if it is silent.
    #[must_use]
    pub fn reported_leader(&self) -> Option<&Leader> {
        self.servers().filter(|it| it.leader.is_some()).max_by_key(|it| it.term)?.leader.as_ref()
    }

    /// Returns whether some master has answered, but could not be asked for its status.
    #[must_use]
    pub fn has_refusal(&self) -> bool {
        use ProbeError::{Rejected, Untrusted};
        self.masters.iter().any(|it| matches!(it.response, Err(Untrusted(_) | Rejected(_))))
    }

    /// Returns whether a master reports a stall, which explains its other symptoms.
    pub(crate) fn is_stalled(&self, id: u64) -> bool {
        self.fitness.get(&id).is_some_and(|own| own.stall.is_some())
    }

    /// Reads everything but `masters` and `members`, which the caller has filled in.
    pub async fn complete(&mut self, source: &impl Source) {
        // These need no leader, and an expired certificate may be the reason why there is none.
        self.read_masters(source).await;
        Box::pin(self.read_settings(source)).await;
        if self.leader().is_some() {
            Box::pin(self.read_cluster(source)).await;
            Box::pin(self.read_backups(source)).await;
            Box::pin(self.read_drills(source)).await;
            Box::pin(self.read_shared_settings(source)).await;
        }
    }

    async fn read_masters(&mut self, source: &impl Source) {
        let addresses: Vec<String> = self
            .masters
            .iter()
            .filter(|it| it.response.is_ok())
            .map(|it| it.address.clone())
            .collect();
        let reads: Vec<_> =
            addresses.iter().map(|it| get(source, Some(it), routes::list_certificates())).collect();
        let answers = join_all(reads).await;
        for (address, answer) in addresses.iter().zip(answers) {
            let what = format!("the certificates of {address}");
            let found = self.take(Subject::Masters, &what, answer);
            self.certificates.extend(found.into_iter().flatten().map(|it| (address.clone(), it)));
        }
        let reads: Vec<_> =
            addresses.iter().map(|it| get(source, Some(it), routes::get_secret_keys())).collect();
        let answers = join_all(reads).await;
        // A cluster has no secrets while one of its masters lacks the route.
        let answers = addresses.iter().zip(answers);
        for (address, answer) in answers.filter(|(_, it)| *it != Err(ReadError::Unsupported)) {
            let found = self.take(Subject::Masters, &format!("the keys of {address}"), answer);
            self.secret_keys.extend(found.map(|it| (address.clone(), it)));
        }
        let ids: Vec<u64> = self.servers().map(|server| server.id).collect();
        let route = || routes::get_fitness().flag("commit", true);
        let reads: Vec<_> = addresses.iter().map(|it| get(source, Some(it), route())).collect();
        for (answer, id) in join_all(reads).await.into_iter().zip(ids) {
            let what = format!("whether master {id} could lead");
            let found = self.take(Subject::Masters, &what, answer);
            self.fitness.extend(found.map(|it| (id, it)));
        }
    }

    async fn read_settings(&mut self, source: &impl Source) {
        let mut masters = BTreeMap::new();
        for master in &self.masters {
            // A replaced master may still run. One of an earlier release might forward the read.
            if let Ok(server) = &master.response
                && server.level_known >= SETTINGS_AND_DRILLS
                && (self.members.is_empty() || self.members.iter().any(|it| it.id == server.id))
            {
                masters.insert(server.id, master.address.clone());
            }
        }
        let reads: Vec<_> =
            masters.values().map(|it| get(source, Some(it), routes::get_settings())).collect();
        for (answer, id) in join_all(reads).await.into_iter().zip(masters.keys()) {
            // A team may not view flags, and could never end a finding about that.
            if !matches!(answer, Err(ReadError::Denied | ReadError::Unsupported)) {
                let what = format!("the settings of master {id}");
                let found = self.take(Subject::Masters, &what, answer);
                self.settings.extend(found.map(|it| (*id, it)));
            }
        }
    }

    async fn read_shared_settings(&mut self, source: &impl Source) {
        if self.settings.values().any(|it| it.stored_version > Some(0)) {
            let read = get(source, None, routes::list_shared_settings()).await;
            let found = self.take(Subject::Agents, "the agents' settings", read);
            self.shared_settings = found.unwrap_or_default();
        }
    }

    async fn read_drills(&mut self, source: &impl Source) {
        if self.servers().any(|it| it.level >= SETTINGS_AND_DRILLS) {
            let read = get(source, None, routes::list_drill_results()).await;
            self.drills = self.take(Subject::Masters, "the drills", read).unwrap_or_default();
        }
    }

    async fn read_cluster(&mut self, source: &impl Source) {
        let (agents, volumes, incoming, diagnostics, services, moves, drains) = futures::join!(
            agents(source),
            search(source, &[("sort", "-used_percent"), ("limit", "100")]),
            search(source, &[("state", "incoming")]),
            get(source, None, routes::get_diagnostics().flag("guarded", true)),
            get(source, None, routes::list_services()),
            get(source, None, routes::list_moves()),
            get(source, None, routes::list_drains()),
        );
        if let Some((count, page)) = self.take(Subject::Agents, "the agents", agents) {
            self.agents_omitted = page.total.unwrap_or_default().saturating_sub(page.items.len());
            (self.agent_count, self.agents) = (count, page.items);
        }
        let volumes = self.take(Subject::Volumes, "the usage of volumes", volumes);
        self.volumes = volumes.map(|page| page.items).unwrap_or_default();
        // The read above has reported any failure of the search for volumes.
        self.incoming_volumes = incoming.map(|page| page.items).unwrap_or_default();
        let what = "the agents' disks and certificates, resizes and the permissions of services";
        self.diagnostics = self.take(Subject::Agents, what, diagnostics).unwrap_or_default();
        let services = or_none(services.map(|list| list.services));
        self.services = self.take(Subject::Services, "the services", services);
        self.moves = self.take(Subject::Volumes, "the moves", or_none(moves)).unwrap_or_default();
        let drains = or_none(drains.map(|list| list.drains));
        self.drains = self.take(Subject::Agents, "the drains", drains).unwrap_or_default();
        if self.agents.iter().any(|agent| !agent.connected) {
            // Without this answer, they are still reported as not connected.
            let query = [("healthy", "false"), ("connected", "false"), ("limit", "1000")];
            self.absent_agents = search(source, &query).await.map_or(Vec::new(), |it| it.items);
        }
        if self.diagnostics.remedies.is_none()
            && self.agents.iter().any(|agent| agent.unavailable_volumes > 0)
        {
            // This only adds names to the agents' finding, so a failure hides nothing.
            let found = search(source, &[("state", "unavailable")]).await;
            self.unavailable_volumes = found.map(|page| page.items).unwrap_or_default();
        }
    }

    async fn read_backups(&mut self, source: &impl Source) {
        let read = futures::try_join!(
            get(source, None, routes::list_backup_health()),
            get(source, None, routes::list_backup_jobs()),
        );
        if read != Err(ReadError::Unsupported) {
            (self.backups, self.backup_jobs) =
                self.take(Subject::Services, "the backups", read).unwrap_or_default();
        }
    }

    /// Returns the result of a read, or records its failure.
    fn take<T>(&mut self, subject: Subject, what: &str, read: Result<T, ReadError>) -> Option<T> {
        read.map_err(|error| self.gaps.push((subject, what.to_owned(), error))).ok()
    }
}

/// Joins the steps of several remedies, without repeating any.
pub(crate) fn merged<'a>(remedies: impl Iterator<Item = &'a Remedy>) -> Option<Steps> {
    let mut steps = Vec::new();
    for step in remedies.flat_map(|it| it.steps.iter()) {
        if !steps.contains(step) {
            steps.push(step.clone());
        }
    }
    (!steps.is_empty()).then(|| steps.into())
}

/// A leader that lacks the route for a kind of object has no such objects.
fn or_none<T>(read: Result<Vec<T>, ReadError>) -> Result<Vec<T>, ReadError> {
    match read {
        Err(ReadError::Unsupported) => Ok(Vec::new()),
        read => read,
    }
}

async fn get<T: DeserializeOwned>(
    source: &impl Source,
    address: Option<&str>,
    endpoint: Endpoint<T>,
) -> Result<T, ReadError> {
    serde_json::from_value(source.read(address, &endpoint.path).await?)
        .map_err(|error| ReadError::Failed(format!("cannot decode the response: {error}")))
}

async fn search<T: Row>(from: &impl Source, pairs: &[(&str, &str)]) -> Result<Found<T>, ReadError> {
    get(from, None, routes::search(T::KIND).query(pairs.to_vec()).returning()).await
}

/// Returns the number of agents, and the unhealthy ones. A leader without search lists them all.
async fn agents(source: &impl Source) -> Result<(usize, Found<AgentRow>), ReadError> {
    let searched = futures::try_join!(
        search::<AgentRow>(source, &[("limit", "0")]),
        search(source, &[("healthy", "false"), ("limit", "1000")]),
    );
    // An unknown route is authenticated like a write, so it may also be denied.
    if !matches!(searched, Err(ReadError::Unsupported | ReadError::Denied)) {
        return searched.map(|(all, unhealthy)| (all.total.unwrap_or_default(), unhealthy));
    }
    let all = get(source, None, routes::list_agents()).await?;
    let rows = all.iter().map(|agent| AgentRow {
        id: agent.id.clone(),
        state: match agent.presence {
            AgentPresence::Unregistered => "unregistered".to_owned(),
            _ if agent.discrepancy.is_some() => "inconsistent".to_owned(),
            _ => String::new(),
        },
        connected: agent.presence == AgentPresence::Here && agent.connected,
        unavailable_volumes: agent.unavailable.len(),
        ..AgentRow::default()
    });
    Ok((all.len(), Found { items: rows.collect(), ..Found::default() }))
}
