//! `holdfast server wait`. The leader's view of a master is up to an election timeout old, so each
//! master is also asked itself.

use clap::Args;
use futures::future::join_all;
use schema::{Fitness, MasterSettings, Member, MemberRole, Server, routes};
use serde_json::{Value, json};

use super::{Check, Common, add_settings, shared_settings};
use crate::cli::client::Client;
use crate::cli::output::{Output, escape, print, print_data};
use crate::cli::resolve::master::{host, is_named};
use crate::exit::Failure;

/// The smallest cluster that can lose a master.
const MEMBERS_MIN: usize = 3;

/// Flags of `server wait`.
#[derive(Debug, Args)]
pub(crate) struct Wait {
    /// Master (id, host or address) [default: all members]
    #[arg(id = "member", value_name = "MASTER")]
    master: Option<String>,
    /// Also wait until the cluster can lose a master
    #[arg(long)]
    spare: bool,
    #[command(flatten)]
    common: Common,
}

/// What a master must have reached.
#[derive(Debug, Clone, Copy)]
struct Goal {
    leader: u64,
    /// The commit index at the start of the wait. Under load, no follower has the newest one.
    index: u64,
    /// The version of the shared settings, if they are known.
    settings: Option<u64>,
}

impl Wait {
    pub(crate) async fn run(&self, client: &mut Client, output: Output) -> Result<(), Failure> {
        let mut index = None;
        let check = async |client: &mut Client| self.check(client, &mut index).await;
        let (data, text) = self.common.until(client, check).await?;
        if output.is_data() { print_data(output, &data) } else { print(&text) }
    }

    async fn check(
        &self,
        client: &mut Client,
        index: &mut Option<u64>,
    ) -> Result<Check<(Value, String)>, Failure> {
        let settings = shared_settings(client).await?.map(|it| it.version);
        let members = client.get(routes::list_servers()).await?.value;
        if self.spare && members.len() < MEMBERS_MIN {
            return Err(Failure::Conflict(format!(
                "a cluster needs {MEMBERS_MIN} masters to lose one, and this one has {}; add \
                 masters with: holdfast token create --for master",
                members.len()
            )));
        }
        let Some(leader) = members.iter().find(|it| it.leader) else {
            return Ok(Err("no master leads".to_owned()));
        };
        let committed = client.get(routes::get_server()).await?.committed;
        let goal = Goal { leader: leader.id, index: *index.get_or_insert(committed), settings };
        let fitness = client.get(routes::get_fitness()).await?.value;

        let is_wanted = |it: &&Member| self.master.as_ref().is_none_or(|name| is_named(it, name));
        let mut wanted = Vec::from_iter(members.iter().filter(is_wanted));
        if let Some(name) = self.master.as_ref().filter(|_| wanted.is_empty()) {
            return Ok(Err(format!("no member matches '{name}'")));
        }
        // This is the order of a rolling restart.
        wanted.sort_by_key(|it| it.leader);
        let results = join_all(wanted.iter().map(|it| self.ask(client, it, &fitness, goal))).await;
        let mut missing = Vec::from_iter(wanted.iter().zip(&results).filter_map(|(it, result)| {
            Some(format!("master {} on {} {}", it.id, host(it), result.as_ref().err()?))
        }));
        if self.spare && fitness.failures_tolerated.is_none_or(|it| it == 0) {
            missing.push("the cluster cannot lose a master (see: holdfast doctor)".to_owned());
        }
        if !missing.is_empty() {
            return Ok(Err(missing.join("; ")));
        }
        let (masters, text): (Vec<_>, String) = results.into_iter().flatten().unzip();
        let data = json!({"leader": host(leader), "masters": masters,
            "failures_tolerated": fitness.failures_tolerated});
        Ok(Ok((data, text)))
    }

    /// Returns the JSON and the line of a master that is back.
    async fn ask(
        &self,
        client: &Client,
        member: &Member,
        fitness: &Fitness,
        goal: Goal,
    ) -> Check<(Value, String)> {
        let address = member.advertise.as_deref().ok_or("has not met the leader yet")?;
        let silent = |error| format!("does not answer: {error}");
        let own = client.probe(address, routes::get_server()).await.map_err(silent)?;
        judge(member, &own, fitness, goal)?;
        self.common.check_release(&own.version)?;
        let mut settings = MasterSettings::default();
        if let Some(version) = goal.settings {
            settings = client.probe(address, routes::get_settings()).await.map_err(silent)?.value;
            if settings.stored_version.is_some_and(|stored| stored < version) {
                return Err("has not stored the shared settings yet".to_owned());
            }
        }
        let (id, host, version) = (member.id, host(member), &own.version);
        let mut entry = json!({"id": id, "host": host, "address": address,
            "leader": member.leader, "version": version});
        let rest = add_settings(&mut entry, goal.settings.is_some(), settings.pending.as_ref());
        let line = format!("master {id} on {host} is up to date, and runs {version}{rest}");
        Ok((entry, escape::line(line) + "\n"))
    }
}

fn judge(member: &Member, own: &Server, fitness: &Fitness, goal: Goal) -> Check<()> {
    let obstacle = fitness.master(member.id).and_then(|it| it.obstacle.as_ref());
    Err(if own.id != member.id {
        format!("has left its address to master {}, which has not replaced it yet", own.id)
    } else if own.leader.as_ref().is_none_or(|it| it.id != goal.leader) {
        format!("does not follow master {}", goal.leader)
    } else if member.answering != Some(true) {
        "does not answer the leader".to_owned()
    } else if member.role != MemberRole::Voter {
        "is a learner".to_owned()
    } else if own.applied < goal.index {
        format!("has applied entry {} of {}", own.applied, goal.index)
    } else if let Some(obstacle) = obstacle {
        format!("is no spare: {obstacle}")
    } else {
        return Ok(());
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::tests::parsed;

    #[test]
    fn a_master_is_back_only_if_it_and_the_leader_say_so() {
        for (pointer, value, expected) in [
            ("/own/applied", json!(9), ""),
            ("/own/applied", json!(8), "has applied entry 8 of 9"),
            ("/own/id", json!(101), "has left its address to master 101"),
            ("/own/leader", json!(null), "does not follow master 1"),
            ("/own/leader/id", json!(3), "does not follow master 1"),
            ("/member/answering", json!(false), "does not answer the leader"),
            ("/member/role", json!("learner"), "is a learner"),
            ("/fitness/obstacle", json!("its disk is full"), "is no spare: its disk is full"),
        ] {
            let mut all = json!({
                "member": {"id": 2, "role": "voter", "leader": false, "peer": "b:6050",
                    "answering": true},
                "own": {"id": 2, "role": "follower", "term": 1, "members": [], "advertise": "",
                    "leader": {"id": 1, "advertise": ""}, "last_log": 12, "committed": 12,
                    "applied": 12, "digest": {"index": 0, "sha256": ""}, "disk_full": false,
                    "time": 0, "divergences": 0, "version": "", "level": 1, "level_known": 1},
                "fitness": {"id": 2, "state": "fit", "faults": [], "obstacle": null},
            });
            *all.pointer_mut(pointer).unwrap() = value;
            let mut fitness = Fitness::default();
            fitness.masters.push(parsed(all["fitness"].take()));
            let (member, own) = (parsed(all["member"].take()), parsed(all["own"].take()));
            let goal = Goal { leader: 1, index: 9, settings: None };
            let missing = judge(&member, &own, &fitness, goal).err().unwrap_or_default();
            assert_eq!(missing.is_empty(), expected.is_empty(), "{pointer}: {missing}");
            assert!(missing.starts_with(expected), "{pointer}: {missing}");
        }
    }
}
