//! Rebuilds the core from the checkpoint: applies the checkpointed reservations and volumes to the
//! declared resources, and verifies each volume's directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use edge::version::MESOS_VERSION;
use rand::RngExt as _;
use tracing::{error, info, warn};

use agent_protocol::message::{AgentInfo, Fence, Order};
use agent_protocol::transfer::Scheme;
use resources::operation::Operation;
use resources::operation::conversion::apply_checkpointed;
use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::{CheckpointId, ClusterId, Incarnation, Seq, Term};

use crate::RunError;
use crate::config::Config;
use crate::config::backups::BackupConfig;
use crate::core::event::{
    DurableState, Identity, UnavailableVolume, VolumeKey, VolumeRecord, Write,
};
use crate::core::tasks::event::Settings;
use crate::core::{Core, is_unregistered_import};
use crate::exec::isolation::host::Isolation;
use crate::exec::run_dir::run_directory;
use crate::exec::runner::context::LaunchContext;
use crate::exec::runner::gc::GcPolicy;
use crate::exec::runner::{plan, survivors};
use crate::names::{HostAddresses, Listeners};
use crate::startup::progress::Progress;
use crate::startup::{copies, detect, disks, duplicate, hardware, mesos, reconfiguration};
use crate::storage::checkpoint;
use crate::storage::checkpoint::{Checkpoint, StartRecord, Stored};
use crate::storage::volumes::{Volumes, enforcement, root_of};

/// Longer than a failover, so that a new leader normally restarts what has crashed meanwhile.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);

/// The recovered state that the driver starts from.
#[derive(Debug)]
pub(crate) struct Recovered {
    /// The state machine.
    pub(crate) core: Core,
    /// The open checkpoint.
    pub(crate) checkpoint: Checkpoint,
    /// The volume directories.
    pub(crate) volumes: Volumes,
    /// The certificates for connections to other agents.
    pub(crate) tls: Option<tls::Tls>,
    /// The agent-wide settings for launching executors.
    pub(crate) launch_context: LaunchContext,
    /// The settings for backups.
    pub(crate) backups: BackupConfig,
    /// The rules for removing finished sandboxes.
    pub(crate) gc_policy: GcPolicy,
    /// The sockets of the DNS server.
    pub(crate) dns: Listeners,
    /// The time at which recovery began.
    pub(crate) started_at: Instant,
}

/// Returns 128 random bits in hexadecimal.
pub(crate) fn random_hex() -> String {
    format!("{:032x}", rand::rng().random::<u128>())
}

/// Returns an id for a new checkpoint.
pub(super) fn random_id() -> CheckpointId {
    CheckpointId::parse(random_hex()).expect("hexadecimal digits are an id")
}

/// Recovers the agent from its work directory. Nothing is written until all checks have passed, so
/// a refused start leaves the work directory unchanged, apart from a completed import from Mesos.
pub(crate) fn recover(config: &Config, progress: &Progress) -> Result<Recovered, RunError> {
    let started_at = Instant::now();
    // 1. Read the checkpoint without changing it. Its id identifies the agent to the masters, so
    // only a work directory without one gets a new id.
    let work_dir = &prepare_work_dir(config)?;
    let mut stored = Checkpoint::inspect(work_dir)?.unwrap_or_else(|| Stored::fresh(random_id()));
    let config = &mesos::resume(config, work_dir, stored.origin.as_ref())?;
    progress.expect(stored.durable.volumes.len());
    progress.step();
    // 2. Describe the machine. The last start is the reference, so that an upgrade, other
    // hardware or a disk that is mounted late does not change the agent's identity.
    let last = stored.last_start.as_ref().map(|(_, info)| info);
    let config = &super::literal::choose(config, last)?;
    let known = last.map_or(&[][..], |info| &info.resources);
    let declared = detect::resources(config)?;
    let unmounted = disks::check(work_dir, &declared, known)?;
    let boot_id = detect::boot_id(config);
    let info = hardware::cover(config, &stored, &boot_id, describe_agent(config, declared));
    let path = checkpoint::path_of(work_dir);
    // 3. Check that the reservations and volumes still fit, and that the flags may change.
    // The fit comes first, because the other refusal promises a start after a reboot.
    let total = apply_to_declared(&stored, &info, &path)?;
    let forgets_agent_id = reconfiguration::compare(config, &stored, &info, &boot_id, &path)?;
    let mut isolation = probe_isolation(config, work_dir, &info)?;

    // 4. Record the start, now that all checks have passed. The boot counter is durable before any
    // registration, so the masters can tell a restart from a reconnect.
    disks::make_roots(work_dir, &info.resources)?;
    let checkpoint = Checkpoint::open(work_dir, &stored.checkpoint_id)?;
    hardware::expect_failures(last, &info, &mut stored.durable, &checkpoint)?;
    let boot_counter = stored.boot_counter + 1;
    let start = StartRecord {
        stored: &stored,
        boot_counter,
        boot_id: &boot_id,
        info: &info,
        explicit_names: config.resource_names.iter().collect(),
        total: &total,
        forgets_agent_id,
    };
    checkpoint.start(&start).map_err(|failure| RunError::Storage(failure.to_string()))?;
    progress.step();

    let last_declared = known.to_vec();
    let Stored { checkpoint_id, mut durable, origin, .. } = stored;
    if boot_counter == 1 && origin.is_none() {
        log_new_agent(work_dir);
    }
    // 5. Stop unrecorded processes, which could otherwise write to a volume beside its next user.
    take_over_executors(work_dir, &isolation, &durable)?;
    durable.agent_id.take_if(|_| forgets_agent_id);
    if let Some(cluster_id) = &config.join_cluster {
        join_cluster(cluster_id, &mut durable, &checkpoint)?;
    }
    // 6. Check each volume against its record. A missing directory makes the volume unavailable. It
    // is not created again, because a task would then start on empty data.
    let volumes =
        Volumes::new(work_dir, &checkpoint_id, &*info.resources, |root| unmounted.contains(root))
            .with_enforcement(config.volume_enforcement.clone());
    volumes.load_disks(&last_declared, &total);
    let unavailable =
        check_volumes(work_dir, &volumes, &total, &mut durable, &checkpoint, progress)?;
    info!(
        %checkpoint_id, boot_counter, applied_seq = %durable.applied_seq,
        volumes = durable.volumes.len(), unavailable = unavailable.len(), "checkpoint read"
    );
    // Not earlier: a query to a bound socket would wait for recovery, and not go to the standby.
    let dns = Listeners::bind(config, work_dir, &checkpoint_id, isolation.hidden.is_some())?;
    isolation.resolver = dns.resolver();
    let identity = Identity { checkpoint_id, boot_counter, info };
    let resolves_names = isolation.resolver.is_some();
    let launch_context = launch_context(config, work_dir, boot_id, &durable, &volumes, isolation);
    let settings = Settings { resolves_names, ..settings(config, rand::rng().random()) };
    // 7. Build the core. On its first event, it replays the orders that a crash interrupted. The
    // agent registers only after that, so the masters never see half of an order.
    decode_launch_facts(&mut durable);
    Ok(Recovered {
        core: Core::new(identity, settings, durable, total, unavailable),
        gc_policy: GcPolicy::new(&config.executors, origin.is_some()),
        tls: config.identity.as_ref().map(|identity| identity.tls.clone()),
        backups: config.backups.clone(),
        checkpoint,
        volumes,
        launch_context,
        dns,
        started_at,
    })
}

fn log_new_agent(work_dir: &Path) {
    info!(
        work_dir = %work_dir.display(),
        "the work directory is empty, so this is a new agent; if this host had one, stop this one \
         and check that its data disk is mounted"
    );
}

/// Stops the executors that the checkpoint lacks. Any of them may use any volume, and the masters
/// release the volumes of each task that the registration omits. Then adopts the others.
fn take_over_executors(
    work_dir: &Path,
    isolation: &Isolation,
    durable: &DurableState,
) -> Result<(), RunError> {
    let known = durable.tasks.executors.values().map(|(row, _)| row.container.as_str());
    survivors::stop_all_except(work_dir, isolation, &known.collect())
        .map_err(|source| RunError::io(&run_directory(work_dir, ""), source))?;
    isolation.adopt_supervisors(work_dir);
    Ok(())
}

/// Brings the records of the volumes up to date, and returns those that are unavailable.
fn check_volumes(
    work_dir: &Path,
    volumes: &Volumes,
    total: &Resources,
    durable: &mut DurableState,
    checkpoint: &Checkpoint,
    progress: &Progress,
) -> Result<BTreeMap<VolumeKey, UnavailableVolume>, RunError> {
    // This comes first, so that a dropped DESTROY does not exempt its volume from the last check.
    let is_stale = |volume: &Resource, seq| volumes.is_created_after(volume, seq);
    drop_stale_intents(is_stale, durable, checkpoint)?;
    copies::stamp(work_dir, volumes, total, durable, checkpoint)?;
    // A reboot or a restore can change device and inode numbers, which the last check compares.
    refresh_records(volumes, total, durable, checkpoint)?;
    volumes.count_leftovers();
    let check = |volume: &Resource, record: &VolumeRecord| volumes.verify(volume, record);
    Ok(find_unavailable(check, durable, total, progress))
}

/// Creates or imports the work directory, and returns its canonical path.
fn prepare_work_dir(config: &Config) -> Result<PathBuf, RunError> {
    let created = durable::create_dir_all(&config.work_dir, 0o777)
        .and_then(|()| config.work_dir.canonicalize());
    let work_dir = created.map_err(|source| RunError::io(&config.work_dir, source))?;
    duplicate::check(&work_dir)?;
    mesos::import(config, &work_dir)?;
    Ok(work_dir)
}

pub(super) fn describe_agent(config: &Config, declared: Vec<Resource>) -> AgentInfo {
    AgentInfo {
        hostname: config.hostname.clone(),
        host: config.advertise.host.clone(),
        port: config.advertise.port,
        version: MESOS_VERSION.to_owned(),
        attributes: config.attributes.clone(),
        resources: declared.into(),
        shortfall: Vec::new(),
        domain: config.domain.clone().map(Box::new),
    }
}

/// Moves the work directory to another cluster, unless it already belongs to it. Incarnation 0 is
/// below that of every cluster, so the masters act as after a restore from backup: they admit the
/// agent as diverged, and an operator adopts its resources.
fn join_cluster(
    cluster_id: &ClusterId,
    durable: &mut DurableState,
    checkpoint: &Checkpoint,
) -> Result<(), RunError> {
    let former = durable.fence.as_ref().map(|fence| &fence.cluster_id);
    if former == Some(cluster_id)
        || is_unregistered_import(durable.fence.as_ref(), durable.applied_seq)
    {
        return Ok(());
    }
    info!(from = former.map(ClusterId::as_str), to = %cluster_id, "joining a cluster");
    let fence =
        Fence { cluster_id: cluster_id.clone(), incarnation: Incarnation(0), term: Term(0) };
    let stored = checkpoint.commit(&[Write::Fence(fence.clone()), Write::Masters(Vec::new())]);
    (durable.fence, durable.masters) = (Some(fence), Vec::new());
    stored.map_err(|failure| RunError::Storage(failure.to_string()))
}

/// Drops the intents if one of their volumes was created by a later order. The checkpoint is then a
/// stale copy, and replaying could destroy newer data. If the orders are still pending, a master
/// resends them.
pub(crate) fn drop_stale_intents(
    is_created_after: impl Fn(&Resource, Seq) -> bool,
    durable: &mut DurableState,
    checkpoint: &Checkpoint,
) -> Result<(), RunError> {
    let Some(begun) = durable.intents.last().map(|order| order.seq) else { return Ok(()) };
    let mut volumes = durable.intents.iter().flat_map(|order| accessed_volumes(&order.operation));
    let Some(volume) = volumes.find(|volume| is_created_after(volume, begun)) else {
        return Ok(());
    };
    warn!(
        volume = %volume.human().mib(), %begun,
        "a newer volume exists; skipping replay until a master resends"
    );
    durable.intents.clear();
    let committed = checkpoint.commit(&[Write::Intents(Vec::new())]);
    committed.map_err(|failure| RunError::Storage(failure.to_string()))
}

/// Updates stamps and records to match the directories after a reboot, restore or upgrade. Stamps
/// are written first, because they identify a directory even if its record is outdated.
fn refresh_records(
    volumes: &Volumes,
    total: &Resources,
    durable: &mut DurableState,
    checkpoint: &Checkpoint,
) -> Result<(), RunError> {
    let tasks = durable.tasks.tasks.values().flat_map(|(row, _)| &row.info.resources);
    let executors = durable.tasks.executors.values().filter_map(|(row, _)| row.info.as_ref());
    let used = tasks.chain(executors.flat_map(|info| &info.resources));
    let used: BTreeSet<VolumeKey> = used.filter_map(VolumeKey::of).collect();
    let mut writes = Vec::new();
    for (key, record) in &mut durable.volumes {
        let Some(volume) = total.find_volume(&key.role, &key.id) else { continue };
        let resolved = volumes.resolve(volume, *record);
        let current = volumes.refresh(volume, &resolved, used.contains(key)).unwrap_or(*record);
        if current != *record {
            *record = current;
            writes.push(Write::Volume(key.clone(), *record));
        }
    }
    if writes.is_empty() {
        return Ok(());
    }
    info!(volumes = writes.len(), "recorded the current device and inode of volumes");
    checkpoint.commit(&writes).map_err(|failure| RunError::Storage(failure.to_string()))
}

/// Returns the volumes whose files an operation can access.
fn accessed_volumes(operation: &Operation) -> Vec<Resource> {
    match operation {
        Operation::Create { volumes } | Operation::Destroy { volumes } => volumes.clone(),
        Operation::Grow { volume, .. } | Operation::Shrink { volume, .. } => {
            vec![(**volume).clone()]
        }
        Operation::Launch(launch) => launch.needed().volumes().cloned().collect(),
        _ => Vec::new(),
    }
}

/// Decodes the facts of the launches among the intents, which the core needs to replay them.
pub(crate) fn decode_launch_facts(durable: &mut DurableState) {
    let launches = durable.intents.iter().filter_map(|order| match &order.operation {
        Operation::Launch(launch) => Some((order.seq, plan::facts(launch))),
        _ => None,
    });
    durable.tasks.launch_facts = launches.collect();
}

/// Builds the agent-wide settings for launching executors.
fn launch_context(
    config: &Config,
    work_dir: &Path,
    boot_id: String,
    durable: &DurableState,
    volumes: &Volumes,
    isolation: Isolation,
) -> LaunchContext {
    LaunchContext {
        work_dir: work_dir.to_owned(),
        boot_id,
        endpoint: config.advertise.to_string(),
        addresses: HostAddresses::new(&config.masters),
        agent_id: durable.agent_id.as_ref().map(ToString::to_string).unwrap_or_default(),
        shutdown_grace: config.executors.shutdown_grace,
        reregistration_timeout: config.executors.reregistration_timeout,
        volumes: volumes.clone(),
        environment: config.executor_environment.clone(),
        tokens: config.access.executor_tokens.clone(),
        principals: config.access.authenticator.principals().clone(),
        isolation,
        fetcher: config.fetcher.clone(),
        images: config.images.clone(),
        logs: config.logs,
    }
}

/// Checks that the host supports the isolators, and gives them the directories to hide from tasks.
fn probe_isolation(
    config: &Config,
    work_dir: &Path,
    info: &AgentInfo,
) -> Result<Isolation, RunError> {
    enforcement::probe(&config.volume_enforcement, work_dir, &info.resources)
        .map_err(RunError::Isolation)?;
    let disks = info.resources.iter().filter_map(|resource| Some(root_of(work_dir, resource)?.1));
    let stores = [&config.images.store_dir, &config.fetcher.cache_dir].into_iter();
    let stores = stores.filter_map(|directory| std::path::absolute(directory).ok());
    Isolation::probe(&config.isolation, work_dir, disks.chain(stores)).map_err(RunError::Isolation)
}

/// Builds the core's executor settings. `nonce` makes the ids of this run unique.
pub(crate) fn settings(config: &Config, nonce: u64) -> Settings {
    let serves_https = config.identity.as_ref().is_some_and(|identity| identity.serves_https);
    Settings {
        leader_timeout: LEADER_TIMEOUT,
        nonce,
        resolves_names: false,
        scheme: if serves_https { Scheme::Https } else { Scheme::Http },
        registration_timeout: config.executors.registration_timeout,
        reregistration_timeout: config.executors.reregistration_timeout,
        shutdown_grace: config.executors.shutdown_grace,
        is_cleanup: config.executors.is_cleanup,
    }
}

/// Returns the volumes whose directory cannot be used, with the reason.
pub(crate) fn find_unavailable(
    check: impl Fn(&Resource, &VolumeRecord) -> Result<(), String>,
    durable: &DurableState,
    total: &Resources,
    progress: &Progress,
) -> BTreeMap<VolumeKey, UnavailableVolume> {
    let begun: BTreeSet<VolumeKey> = durable.intents.iter().flat_map(destroyed_volumes).collect();
    let mut unavailable = BTreeMap::new();
    for (key, record) in &durable.volumes {
        // A DESTROY that was begun may have moved the directory already.
        let volume = total.find_volume(&key.role, &key.id).filter(|_| !begun.contains(key));
        if let Some(volume) = volume
            && let Err(reason) = check(volume, record)
        {
            error!(volume = %volume.human().mib(), reason, "the volume is unavailable");
            unavailable.insert(key.clone(), UnavailableVolume { volume: volume.clone(), reason });
        }
        progress.step();
    }
    unavailable
}

fn destroyed_volumes(order: &Order) -> Vec<VolumeKey> {
    match &order.operation {
        Operation::Destroy { volumes } => volumes.iter().filter_map(VolumeKey::of).collect(),
        _ => Vec::new(),
    }
}

/// Applies the checkpointed reservations and volumes to the currently declared resources.
pub(crate) fn apply_to_declared(
    stored: &Stored,
    info: &AgentInfo,
    path: &Path,
) -> Result<Resources, RunError> {
    let declared: Resources = info.resources.iter().collect();
    let last = stored.last_start.as_ref().map(|(_, info)| &*info.resources);
    let imported = stored.origin.as_ref().map(|origin| &*origin.resources);
    let Some(last) = last.or(imported) else { return Ok(declared) };
    let applied = apply_checkpointed(&declared, &stored.total.checkpointed());
    applied.map_err(|source| RunError::IncompatibleResources {
        path: path.display().to_string(),
        source,
        earlier: reconfiguration::flag_value(&last.iter().collect()),
    })
}
