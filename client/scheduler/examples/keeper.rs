//! A framework that keeps one command running on a persistent volume. The guide is
//! `docs/mesos/writing-a-framework.md`.
//!
//! It finds its reservation by a label, and derives the next step from each offer. So it needs no
//! record of calls in progress, and follows a reservation that moves to another agent.
//!
//! The example has these limits:
//!
//! - A changed command applies at the next launch. A failing command is relaunched without backoff.
//! - If growing the volume is refused, the task stays down until you go back to the old size.
//! - A release waits while the volume is protected.
//! - A move's old copy stays in the trash, and can block a new volume of that name.
//! - Restored masters may not list the reservation. Run `holdfast restore finish` before a release.
//! - It lists reservations through Holdfast's own API, so it does not run on Mesos.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, UNIX_EPOCH};

use clap::Parser;
use client::Client;
use client::schema::{Reservation, Volume};
use client::tls::{ClientAuth, Files, Tls};
use proto::mesos::v1::TaskState::{TaskRunning, TaskStaging, TaskStarting};
use proto::mesos::v1::framework_info::{Capability, capability};
use proto::mesos::v1::offer::Operation;
use proto::mesos::v1::resource::disk_info::{Source, source};
use proto::mesos::v1::resource::{DiskInfo, ReservationInfo, reservation_info};
use proto::mesos::v1::{self, FrameworkInfo, Offer, Resource};
use scheduler::{Driver, Error, calls, operations};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const COMPUTE: [(&str, f64); 2] = [("cpus", 0.25), ("mem", 64.0)];
/// Unused resources are offered again after this time, which also spaces out refused operations.
const REFUSE_SECONDS: f64 = 5.0;

/// Keeps a command running on a persistent volume
#[derive(Parser)]
struct Flags {
    /// The addresses of all masters
    #[arg(long, env = "HOLDFAST_MASTER", value_delimiter = ',', required = true)]
    master: Vec<String>,
    /// A JSON file with "principal" and "secret"
    #[arg(long, env = "HOLDFAST_CREDENTIAL")]
    credential: Option<PathBuf>,
    /// The CA of the masters' certificates
    #[arg(long, env = "HOLDFAST_TLS_CA")]
    tls_ca: Option<PathBuf>,
    /// The role to reserve for
    #[arg(long)]
    role: String,
    /// The Unix user of the command
    #[arg(long, env = "USER")]
    user: String,
    /// The size of the volume in MB; a smaller volume grows
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..))]
    size: u32,
    /// The root of the PATH disk for the volume [default: the ROOT disk]
    #[arg(long)]
    disk: Option<String>,
    /// Ask for the outcome of each operation, and print it
    #[arg(long)]
    operation_ids: bool,
    /// Stop the command, delete its data, and release the reservation
    #[arg(long, conflicts_with = "command")]
    release: bool,
    /// The name of the framework, of its volume, and of its files in the current directory
    name: String,
    /// A shell command, which finds the volume in "data"
    #[arg(required_unless_present = "release")]
    command: Option<String>,
}

struct Keeper {
    flags: Flags,
    client: Client,
    driver: Driver,
    reservation: ReservationInfo,
    id_file: PathBuf,
    /// Exists from the first launch on. No empty volume may take the place of the data after that,
    /// even if its agent is gone, or restored masters do not know it.
    used_file: PathBuf,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let run = Box::pin(async { Keeper::new(Flags::parse())?.run().await });
    let Err(error) = run.await else { return ExitCode::SUCCESS };
    eprintln!("error: {error}");
    ExitCode::FAILURE
}

impl Keeper {
    fn new(flags: Flags) -> Result<Self> {
        use capability::Type::{MultiRole, PartitionAware, ReservationRefinement};
        let credential = flags.credential.as_deref().map(read).transpose()?;
        let credential = credential.map(|it| serde_json::from_str(&it)).transpose()?;
        let files = flags.tls_ca.clone().map(|ca| Files { ca: Some(ca), ..Files::default() });
        let tls = files.map(|it| Tls::load(it, ClientAuth::Optional)).transpose()?;
        let client = Client::new(&flags.master, credential, tls.as_ref())?;
        let principal = client.transport().credential().map(|it| it.principal.clone());
        let file = |extension: &str| PathBuf::from(format!("{}.{extension}", flags.name));
        let (id_file, used_file) = (file("id"), file("used"));
        let id = id_file.try_exists()?.then(|| read(&id_file)).transpose()?;
        let capabilities = [MultiRole, PartitionAware, ReservationRefinement];
        let info = FrameworkInfo {
            id: id.map(|value| v1::FrameworkId { value }),
            name: flags.name.clone(),
            user: flags.user.clone(),
            roles: vec![flags.role.clone()],
            principal: principal.clone(),
            // The task outlives a restart of its agent, and a week without this process.
            checkpoint: Some(true),
            failover_timeout: Some(7.0 * 86_400.0),
            capabilities: capabilities.map(|it| Capability { r#type: Some(it.into()) }).into(),
            ..FrameworkInfo::default()
        };
        let label = v1::Label { key: "keeper".to_owned(), value: Some(flags.name.clone()) };
        let reservation = ReservationInfo {
            r#type: Some(reservation_info::Type::Dynamic.into()),
            role: Some(flags.role.clone()),
            principal,
            labels: Some(v1::Labels { labels: vec![label] }),
        };
        let driver = Driver::new(client.clone(), info);
        Ok(Self { flags, client, driver, reservation, id_file, used_file })
    }

    async fn run(&mut self) -> Result<()> {
        loop {
            match self.driver.next().await {
                Ok(event) => Box::pin(self.handle(event)).await?,
                Err(Error::Request(error)) => {
                    eprintln!("{error}");
                    tokio::time::sleep(Duration::from_secs(2)).await;
                    continue;
                }
                Err(error) => return Err(error.into()),
            }
            let is_released = self.flags.release && self.holds_nothing().await;
            if is_released && self.driver.send(calls::plain(calls::Type::Teardown)).await? {
                let files = [&self.used_file, &self.id_file].into_iter();
                return Ok(files.filter(|it| it.exists()).try_for_each(fs::remove_file)?);
            }
        }
    }

    async fn handle(&mut self, event: v1::scheduler::Event) -> Result<()> {
        if let Some(subscribed) = event.subscribed {
            store_once(&self.id_file, &subscribed.framework_id.value)?;
            eprintln!("subscribed as {}", subscribed.framework_id.value);
        }
        if let Some(status) = event.update_operation_status.map(|it| it.status) {
            eprintln!("{} {}", status.state().as_str_name(), status.message());
        }
        if let Some(status) = event.update.map(|it| it.status) {
            let state = status.state();
            eprintln!("{} {} {}", state.as_str_name(), status.task_id.value, status.message());
            // Each subscription reports the task again, so a lost KILL is repeated.
            if self.flags.release && matches!(state, TaskStaging | TaskStarting | TaskRunning) {
                let task = calls::Task { task_id: status.task_id, agent_id: status.agent_id };
                self.driver.send(calls::kill(task)).await?;
            }
        }
        for offer in event.offers.into_iter().flat_map(|it| it.offers) {
            let mut steps = self.plan(&offer).await?;
            for (index, step) in steps.iter_mut().enumerate() {
                eprintln!("{} on {}", step.r#type().as_str_name(), offer.hostname);
                if self.flags.operation_ids && step.launch.is_none() {
                    step.id = Some(v1::OperationId { value: format!("{}.{index}", unique()) });
                }
            }
            let outgrown = self.driver.tasks().filter(|it| self.blocks_growth(it, &offer));
            let kills: Vec<_> = outgrown.cloned().map(calls::kill).collect();
            // Without operations, this declines the offer.
            self.driver.send(calls::accept(offer.id, steps, Some(REFUSE_SECONDS))).await?;
            for kill in kills {
                self.driver.send(kill).await?;
            }
        }
        Ok(())
    }

    /// Returns the next operations. If they are lost or refused, a later offer leads to them again.
    async fn plan(&self, offer: &Offer) -> Result<Vec<Operation>> {
        let is_own = |it: &&Resource| it.reservations.last() == Some(&self.reservation);
        let own: Vec<Resource> = offer.resources.iter().filter(is_own).cloned().collect();
        let volume = own.iter().find(|it| it.disk.iter().any(|disk| disk.persistence.is_some()));
        if self.flags.release {
            let destroy = volume.map(|it| operations::destroy(vec![it.clone()]));
            let unreserve = (!own.is_empty()).then(|| operations::unreserve(own));
            return Ok(destroy.into_iter().chain(unreserve).collect());
        }
        let (size, is_new) = (f64::from(self.flags.size), !self.used_file.try_exists()?);
        let reserved = |name: &str| self.amount(offer, name, Some(&self.reservation));
        let has_compute = COMPUTE.iter().all(|&(name, needed)| reserved(name) >= needed);
        if !is_new && has_compute != volume.is_some() {
            eprintln!("{} offers only a part of the reservation", offer.hostname);
            return Ok(Vec::from_iter(self.reunite(&offer.agent_id.value, own).await));
        }
        if is_new && !has_compute && volume.is_none() && !own.is_empty() {
            // A purge that was cut short has left this, and it would prevent a new reservation.
            return Ok(vec![operations::unreserve(own)]);
        }
        if !has_compute {
            let needs = COMPUTE.into_iter().chain([("disk", size)]);
            let fits = needs.clone().all(|(name, needed)| self.amount(offer, name, None) >= needed);
            let step = operations::reserve(needs.map(|(name, it)| self.own(name, it)).collect());
            let is_due = is_new && fits && self.holds_nothing().await;
            return Ok(Vec::from_iter(is_due.then_some(step)));
        }
        let spare = reserved("disk");
        let Some(volume) = volume else {
            let volume = operations::volume(self.own("disk", spare), &self.flags.name, "data");
            let step = operations::create(vec![volume]);
            return Ok(Vec::from_iter((is_new && spare > 0.0).then_some(step)));
        };
        let current = volume.scalar.unwrap_or_default().value;
        if let Some(growth) = self.growth(current, offer) {
            let reserve = operations::reserve(vec![self.own("disk", growth - spare)]);
            let grow = operations::grow(volume.clone(), self.own("disk", growth));
            return Ok(if growth > spare { vec![reserve, grow] } else { vec![grow] });
        }
        // The masters offer a volume only while no task can be using it, so no status is needed.
        store_once(&self.used_file, "")?;
        Ok(vec![operations::launch(vec![v1::TaskInfo {
            name: self.flags.name.clone(),
            task_id: v1::TaskId { value: format!("{}-{}-{current}", self.flags.name, unique()) },
            agent_id: offer.agent_id.clone(),
            resources: own,
            command: Some(v1::CommandInfo { value: self.flags.command.clone(), ..<_>::default() }),
            ..v1::TaskInfo::default()
        }])])
    }

    /// Returns the MB that a volume lacks, if the offer has them.
    fn growth(&self, current: f64, offer: &Offer) -> Option<f64> {
        let room =
            self.amount(offer, "disk", None) + self.amount(offer, "disk", Some(&self.reservation));
        Some(f64::from(self.flags.size) - current).filter(|&it| it > 0.0 && it <= room)
    }

    /// A volume cannot grow while it is in use. The id of a task ends with the size of its volume.
    fn blocks_growth(&self, task: &calls::Task, offer: &Offer) -> bool {
        let size = task.task_id.value.rsplit('-').next().and_then(|it| it.parse().ok());
        task.agent_id.as_ref() == Some(&offer.agent_id)
            && size.is_some_and(|size| self.growth(size, offer).is_some())
    }

    /// Brings the CPUs and memory to the volume, as after a restore of the masters during a move.
    async fn reunite(&self, agent: &str, own: Vec<Resource>) -> Option<Operation> {
        let (mut compute, mut volumes) = self.inventory().await?;
        compute.retain(|it| it.quantities.contains_key("cpus"));
        volumes.retain(|it| it.restorable_for.is_none());
        let [volume] = &volumes[..] else { return None };
        if compute.iter().any(|it| it.agent_id == volume.agent_id) {
            return (volume.agent_id != agent).then(|| operations::unreserve(own));
        }
        // If no known agent has them, they may be beside a newer copy on an unknown one.
        let needs = COMPUTE.map(|(name, amount)| self.own(name, amount)).to_vec();
        (volume.agent_id == agent && !compute.is_empty()).then(|| operations::reserve(needs))
    }

    async fn holds_nothing(&self) -> bool {
        let Some((reservations, volumes)) = self.inventory().await else { return false };
        let total: f64 = reservations.iter().flat_map(|it| it.quantities.values()).sum();
        // A move leaves its source in the trash, which releases that disk later.
        let trash = volumes.iter().filter(|it| it.restorable_for.and(it.move_id).is_some());
        total <= trash.map(|it| it.size).sum::<f64>()
    }

    /// Asks the masters, because no offer can show that a reservation does not exist.
    async fn inventory(&self) -> Option<(Vec<Reservation>, Vec<Volume>)> {
        let label = format!("keeper={}", self.flags.name);
        let filters = [("role", self.flags.role.as_str()), ("label", label.as_str())];
        let answer = Box::pin(async {
            // The lists are also empty for a principal that may not view the role.
            if !self.client.may("view_roles", Some(self.flags.role.as_str())).await? {
                return Result::<_>::Err("the ACLs deny view_roles".into());
            }
            Ok((self.client.reservations(&filters).await?, self.client.volumes(&filters).await?))
        });
        answer.await.inspect_err(|it| eprintln!("cannot list reservations: {it}")).ok()
    }

    fn own(&self, name: &str, amount: f64) -> Resource {
        let reservations = vec![self.reservation.clone()];
        Resource { reservations, disk: self.disk(name), ..operations::scalar(name, amount) }
    }

    fn disk(&self, name: &str) -> Option<Box<DiskInfo>> {
        let root = self.flags.disk.clone().filter(|_| name == "disk")?;
        let path = Some(source::Path { root: Some(root) });
        let source = Source { r#type: source::Type::Path.into(), path, ..Source::default() };
        Some(Box::new(DiskInfo { source: Some(source), ..DiskInfo::default() }))
    }

    /// Adds up a resource under one reservation or none, apart from volumes and other disks.
    fn amount(&self, offer: &Offer, name: &str, reservation: Option<&ReservationInfo>) -> f64 {
        let plain =
            offer.resources.iter().filter(|it| it.name == name && it.disk == self.disk(name));
        let matching = plain.filter(|it| it.reservations.last() == reservation);
        matching.filter_map(|it| it.scalar).map(|it| it.value).sum()
    }
}

fn unique() -> u128 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_micros()
}

fn read(path: &Path) -> Result<String> {
    Ok(fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?)
}

/// Creates a file in the current directory, so that a crash leaves all of it or nothing.
fn store_once(path: &Path, text: &str) -> io::Result<()> {
    if path.try_exists()? {
        return Ok(());
    }
    let mut file = File::create(path.with_extension("new"))?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(path.with_extension("new"), path)?;
    File::open(".")?.sync_all()
}
