//! `holdfast volume create`: chooses the reserved disk for a new volume, or reserves it in the same
//! transaction.

use std::collections::BTreeMap;
use std::sync::Arc;

use clap::Args;
use resources::resource::stable_id::reservation_id;
use resources::resource::{
    Label, Persistence, Reservation, ReservationKind, Resource, VolumeMode, VolumeMount,
};
use resources::types::id::{AgentId, Principal, VolumeId};
use resources::types::role::Role;
use schema::mesos::{Raw, Slave};
use schema::{Operation, TransactionRequest, routes};
use serde::{Deserialize, Serialize};

use super::megabytes;
use crate::cli::client::Client;
use crate::cli::client::call::{agent_id, mesos_call};
use crate::cli::commands::quota;
use crate::cli::mutation::{IfVersion, Mutation};
use crate::cli::output::{Output, abbreviate, cell, human};
use crate::cli::resolve::agent;
use crate::cli::{resolve, resource};
use crate::exit::Failure;

/// Maximum number of reservations named in the error about an ambiguous choice.
const NAMED_MAX: usize = 5;

/// Flags of `volume create`.
#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Agent (id, id suffix or hostname)
    #[arg(long, required_unless_present = "reservation")]
    agent: Option<String>,
    #[command(flatten)]
    wanted: VolumeSpec,
    #[command(flatten)]
    version: IfVersion,
    #[command(flatten)]
    mutation: Mutation,
}

/// The volume to create and the disk to create it from.
#[derive(Debug, Args)]
pub(crate) struct VolumeSpec {
    /// Id of the volume: unique per role on the agent
    #[arg(value_name = "ID", value_parser = volume_id, required_unless_present = "id")]
    name: Option<VolumeId>,
    /// Id of the volume, as a flag
    #[arg(long, value_parser = volume_id, conflicts_with = "name")]
    id: Option<VolumeId>,
    /// Role that the disk is reserved for
    #[arg(long, value_parser = resource::role, required_unless_present = "reservation")]
    role: Option<Role>,
    /// Size in MiB, or with a unit such as 10G
    #[arg(long, value_name = "SIZE")]
    size: String,
    /// Path at which tasks see the volume: a single name in their sandbox
    #[arg(long, value_name = "NAME")]
    path: String,
    /// Root of a PATH or MOUNT disk [default: the disk of the work directory]
    #[arg(long, value_name = "DIR")]
    root: Option<String>,
    /// Allow several tasks to use the volume at once
    #[arg(long)]
    shared: bool,
    /// Take the disk from this reservation (id or id prefix), which implies the agent and the role
    #[arg(long, value_name = "ID", conflicts_with = "reserve")]
    reservation: Option<String>,
    /// Take the disk from the reservation with this label or, with --reserve, give it this label;
    /// may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = resource::label)]
    label: Vec<Label>,
    /// Reserve unreserved disk for the volume in the same transaction
    #[arg(long)]
    reserve: bool,
}

/// Reserved disk that no volume uses.
struct FreeDisk {
    agent_id: String,
    reservation_id: String,
    reserved: Resource,
}

/// A volume to create on an agent.
#[derive(Serialize, Deserialize)]
pub(crate) struct Plan {
    agent_id: String,
    /// The disk to reserve first, if any.
    reservation: Option<Resource>,
    volume: Resource,
}

fn volume_id(text: &str) -> Result<VolumeId, String> {
    text.parse().map_err(|error: resources::types::id::InvalidId| error.to_string())
}

impl Create {
    pub(super) async fn run(
        &self,
        client: &mut Client,
        output: Output,
        principal: Option<&str>,
    ) -> Result<(), Failure> {
        let all = agent::all(client).await?;
        let agents = match &self.agent {
            Some(name) => agent::find(&all, name).map(std::slice::from_ref),
            None => Ok(all.as_slice()),
        };
        let plan = agents.and_then(|agents| self.wanted.plan(agents, principal));
        let plan = client.recall("plan", plan).await?;
        let (id, agent) = (cell(&plan.volume.volume_id()), abbreviate::shorten(&plan.agent_id));
        let done = format!("volume {id} created on agent {agent}");
        let version = self.version.if_version;
        let Some(role) = plan.reservation.as_ref().and_then(Resource::reservation_role) else {
            let (agent_id, volumes) =
                (agent_id(&plan.agent_id), vec![resource::to_wire(&plan.volume)]);
            let call = mesos_call!(create_volumes, CreateVolumes { agent_id, volumes });
            return self.mutation.send(client, output, call, version, &done).await;
        };
        let body = TransactionRequest::default().on(&plan.agent_id, plan.operations());
        self.mutation
            .send(client, output, routes::apply_transaction(&body), version, &done)
            .await?;
        if !self.mutation.is_dry_run() {
            quota::warn_above_limits(client, &[role.as_str()]).await;
        }
        Ok(())
    }
}

impl Plan {
    /// Returns the operations that create the volume, without an agent id.
    pub(crate) fn operations(&self) -> Vec<Operation> {
        let disk = self.reservation.iter().map(|it| Operation::reserve([resource::to_schema(it)]));
        disk.chain([Operation::create([resource::to_schema(&self.volume)])]).collect()
    }
}

impl VolumeSpec {
    /// Chooses the disk for the volume on one of `agents`.
    pub(crate) fn plan(
        &self,
        agents: &[Raw<Slave>],
        principal: Option<&str>,
    ) -> Result<Plan, Failure> {
        let size = megabytes("--size", &self.size)?;
        let (agent_id, mut disk) = match &self.role {
            Some(role) if self.reserve => {
                let (agent_id, disk) = self.unreserved_disk(agents)?;
                let reservation = Reservation {
                    kind: ReservationKind::Dynamic,
                    role: role.clone(),
                    principal: principal.map(Principal::new),
                    labels: resource::labels(&self.label),
                };
                (agent_id, disk.push_reservation(reservation))
            }
            Some(_) | None => {
                let free = self.reserved_disk(agents, principal)?;
                (free.agent_id, free.reserved)
            }
        };
        disk.value = size;
        let id = self.name.as_ref().or(self.id.as_ref());
        let id = id.ok_or_else(|| Failure::Usage("the volume's id is missing".to_owned()))?;
        let reserver = disk.reservations.last().and_then(|top| top.principal.clone());
        let mut volume = Resource { shared: self.shared, ..disk.clone() };
        let details = Arc::make_mut(volume.disk.get_or_insert_default());
        let principal = principal.map(Principal::new).or(reserver);
        details.persistence = Some(Persistence { id: id.clone(), principal });
        details.volume =
            Some(VolumeMount { container_path: self.path.clone(), mode: VolumeMode::Rw });
        Ok(Plan { agent_id, reservation: self.reserve.then_some(disk), volume })
    }

    fn is_on_wanted_disk(&self, resource: &Resource) -> bool {
        let root = resource.disk_source().map(|source| source.root.clone());
        resource.name == "disk" && root == self.root.clone().map(Some)
    }

    /// Returns the disk to reserve. The master reports a shortage, so only the source of a PATH or
    /// MOUNT disk has to be looked up.
    fn unreserved_disk(&self, agents: &[Raw<Slave>]) -> Result<(String, Resource), Failure> {
        for agent in agents {
            let disks = match &self.root {
                None => resource::parse("--size", &format!("disk:{}", self.size))?,
                Some(_) => {
                    let listed = agent.unreserved_resources_full.iter();
                    listed.map(resource::read).collect::<Result<_, _>>()?
                }
            };
            if let Some(disk) = disks.into_iter().find(|disk| self.is_on_wanted_disk(disk)) {
                return Ok((agent.id.clone(), disk));
            }
        }
        let root = self.root.as_ref().map(|root| format!(" at {root}")).unwrap_or_default();
        Err(Failure::Conflict(format!(
            "there is no unreserved disk{root}; see: holdfast agent inspect"
        )))
    }

    /// Returns the reserved disk that the flags select. Among several, it prefers those with
    /// exactly the given labels, then the caller's own, then those that are large enough.
    fn reserved_disk(
        &self,
        agents: &[Raw<Slave>],
        principal: Option<&str>,
    ) -> Result<FreeDisk, Failure> {
        let (size, labels) = (megabytes("--size", &self.size)?, resource::labels(&self.label));
        let mut matching = free_disks(agents)?;
        matching.retain(|free| self.selects(free));
        let mut prefer = |is_preferred: &dyn Fn(&Resource) -> bool| {
            if matching.iter().any(|free| is_preferred(&free.reserved)) {
                matching.retain(|free| is_preferred(&free.reserved));
            }
        };
        if self.reservation.is_none() {
            prefer(&|it| {
                !self.label.is_empty()
                    && it.reservations.last().is_some_and(|it| it.labels == labels)
            });
            prefer(&|it| principal.is_some() && resource::principal(it) == principal);
            prefer(&|it| it.value.contains(&size));
        }
        // The same reservation stack on several agents is one choice for `explain`.
        let choices: BTreeMap<_, _> = matching
            .iter()
            .map(|free| {
                let id = self.reservation.as_ref().map(|_| &free.reservation_id);
                ((&free.reserved.reservations, id), free)
            })
            .collect();
        if choices.len() > 1 {
            return Err(ambiguous(&choices.into_values().collect::<Vec<_>>()));
        }
        drop(choices);
        matching.into_iter().next().ok_or_else(|| self.nothing_reserved())
    }

    fn selects(&self, free: &FreeDisk) -> bool {
        let reserved = &free.reserved;
        let has_label = |label: &Label| {
            reserved.reservations.last().is_some_and(|top| top.labels.as_slice().contains(label))
        };
        let is_named = |name: &String| resolve::is_reservation(&free.reservation_id, name);
        self.is_on_wanted_disk(reserved)
            && self.role.as_ref().is_none_or(|role| reserved.reservation_role() == Some(role))
            && self.reservation.as_ref().is_none_or(is_named)
            && self.label.iter().all(has_label)
    }

    fn nothing_reserved(&self) -> Failure {
        Failure::Conflict(match (&self.reservation, &self.role) {
            (None, Some(role)) => format!(
                "no matching disk is reserved for '{role}' there; add --reserve, or reserve some \
                 first: holdfast reservation create"
            ),
            (name, _) => format!(
                "no reservation '{}' has matching disk that is free for a volume; see: holdfast \
                 reservation list",
                name.as_deref().unwrap_or_default()
            ),
        })
    }
}

fn free_disks(agents: &[Raw<Slave>]) -> Result<Vec<FreeDisk>, Failure> {
    let mut disks = Vec::new();
    for agent in agents {
        let agent_id = AgentId::parse(&agent.id)
            .map_err(|error| Failure::Refused(format!("the master lists an agent: {error}")))?;
        let free = resource::reserved(agent)?.into_iter().filter(|it| it.volume_id().is_none());
        disks.extend(free.map(|reserved| FreeDisk {
            agent_id: agent_id.to_string(),
            reservation_id: reservation_id(&agent_id, &reserved.reservations).to_string(),
            reserved,
        }));
    }
    Ok(disks)
}

fn ambiguous(choices: &[&FreeDisk]) -> Failure {
    let describe = |free: &&FreeDisk| {
        let id = abbreviate::shorten(&free.reservation_id);
        format!("{id} ({})", human::describe(&free.reserved))
    };
    let names: Vec<String> = choices.iter().take(NAMED_MAX).map(describe).collect();
    let more = if choices.len() > NAMED_MAX { ", …" } else { "" };
    Failure::Usage(format!(
        "several reservations of disk match; select one with --reservation or --label: {}{more}",
        names.join(", ")
    ))
}
