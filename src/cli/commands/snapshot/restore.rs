//! `holdfast snapshot restore`. Every check comes before the first change to the host, and no data
//! is deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use clap::Args;
use master::config::Flags;
use master::offline::backup::{Summary, summary_of};
use master::offline::guards;
use master::offline::keys::{Comparison, Keys};
use raft::{StartError, WorkDir};
use resources::types::id::MasterId;
use serde_json::json;

use super::plan::{Plan, Sources};
use super::{choice, print_summary, refused};
use crate::MASTER;
use crate::cli::output::{Output, print, print_data};
use crate::exit::Failure;
use crate::progress::{self, Progress};

/// The steps after a restore or recovery of one master.
pub(crate) const NEXT: &str = "
Next:
  systemctl enable --now holdfast-master
  For each other master: holdfast token create --for master, and holdfast join on its host
  Deletions and some starts wait for you: holdfast restore status
";

/// Flags of `snapshot restore`.
#[derive(Debug, Args)]
pub(crate) struct Restore {
    /// A backup, or a directory from which to take the newest one that verifies
    file: PathBuf,
    /// Config file of this host's master, which becomes the only member; old data is set aside
    #[arg(long, value_name = "FILE", conflicts_with_all = ["id", "peers", "work_dir"])]
    config: Option<PathBuf>,
    /// Take missing and newer keys from this output of `snapshot keys`, or from a key file for
    /// secrets; can be repeated
    #[arg(long, value_name = "FILE", requires = "config", conflicts_with = "id")]
    keys: Vec<PathBuf>,
    /// On a new machine: its name or IP address; the config file is then written from --keys
    #[arg(long, requires = "keys", conflicts_with = "id", value_parser = host)]
    host: Option<String>,
    /// Restore this cluster, even if the host has been in another
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
    /// Continue even if something is listening at a former master's address
    #[arg(long, requires = "config", conflicts_with = "id")]
    ignore_members: bool,
    /// Id of this master, instead of --config
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    #[arg(required_unless_present = "config")]
    id: Option<u64>,
    /// Ids and peer addresses of all masters, each of which must be restored from the same file
    #[arg(long, value_name = "1=HOST:PORT,…", value_delimiter = ',', value_parser = peer)]
    #[arg(required_unless_present = "config")]
    peers: Vec<(MasterId, String)>,
    /// Work directory; it must have no master's data
    #[arg(long, value_name = "DIR", required_unless_present = "config")]
    work_dir: Option<PathBuf>,
}

fn host(text: &str) -> Result<String, &'static str> {
    tls::canonical_host(text).ok_or("expected a host name or an IP address")
}

fn peer(text: &str) -> Result<(MasterId, String), String> {
    let parsed = text.split_once('=').and_then(|(id, address)| {
        let id = id.parse::<u64>().ok().filter(|id| *id > 0)?;
        let address: master::config::Address = address.parse().ok()?;
        (!address.is_wildcard()).then(|| (MasterId(id), address.to_string()))
    });
    parsed.ok_or_else(|| "expected id=host:port".to_owned())
}

/// Collects the peers, rejecting duplicate ids and addresses.
fn distinct(given: Vec<(MasterId, String)>) -> Result<BTreeMap<MasterId, String>, Failure> {
    let mut peers = BTreeMap::new();
    for (id, address) in given {
        if peers.iter().any(|(other, at)| *other == id || *at == address) {
            let text = format!("--peers '{id}={address}': the id or address is listed twice");
            return Err(Failure::Usage(text));
        }
        peers.insert(id, address);
    }
    Ok(peers)
}

/// Reads a master's flags as the master does.
pub(crate) fn read_config(config: &Path) -> Result<Flags, Failure> {
    MASTER.parse_with_notes(&[format!("--config={}", config.display())]).map(|it| it.0)
}

/// Gives the files that root has written to the owner of the directory, or else of the config file.
pub(crate) fn fix_owner(work_dir: &Path, config: Option<&Path>) -> Result<(), Failure> {
    let mut owners = [work_dir].into_iter().chain(config).filter_map(|it| it.metadata().ok());
    match owners.find(|it| it.uid() != 0).filter(|_| rustix::process::geteuid().is_root()) {
        Some(owner) => WorkDir(work_dir).set_owner((owner.uid(), owner.gid())).map_err(refused),
        None => Ok(()),
    }
}

pub(super) async fn run(output: Output, flags: Restore) -> Result<(), Failure> {
    let progress = Progress::start(format!("verifying {}", flags.file.display()));
    let sources = Sources::read(&flags.file, &flags.keys, flags.cluster.as_deref())?;
    let Some(config) = &flags.config else {
        let peers = distinct(flags.peers.clone())?;
        let (id, work_dir) = flags.id.zip(flags.work_dir.clone()).expect("clap requires both");
        let Plan { file, backup, summary, .. } = sources.find(|_| true)?;
        backup.restore(MasterId(id), peers, work_dir.clone()).await.map_err(refused)?;
        fix_owner(&work_dir, None)?;
        drop(progress);
        let next = "start the masters, then see what waits for you: holdfast restore status\n";
        let (aside, taken, warnings) = Default::default();
        return Outcome { file, summary, work_dir, aside, taken, warnings }.print(output, next);
    };
    let old = match read_config(config) {
        Ok(own) => Some(OldMaster::inspect(own).await?),
        // A new machine needs no config file.
        Err(_) if flags.host.is_some() => None,
        Err(failure) => return Err(failure),
    };
    let (plan, kept) = make_plan(&sources, flags.host.as_deref(), old.as_ref())?;
    let (taken, warnings) = plan.comparison.as_ref().map(findings).unwrap_or_default();
    progress::suspend(|| warnings.iter().for_each(|it| anstream::eprintln!("warning: {it}")));
    let mut former = if flags.ignore_members { Vec::new() } else { check_stopped(&plan, kept)? };

    progress.set_text(|| "writing the master's files".to_owned());
    let (file, summary) = (plan.file.clone(), plan.summary.clone());
    let (own, aside) = plan.execute(config, read_config).await?;
    let address = own.peer_addresses().map_err(refused)?.0.to_string();
    former.retain(|it| *it != address);
    guards::record_left_behind(&own.work_dir, &former).map_err(refused)?;
    fix_owner(&own.work_dir, Some(config))?;
    drop(progress);
    let mut next = NEXT.to_owned();
    if kept.is_none() {
        let address = own.advertise.as_ref().unwrap_or(&own.listen);
        let context = format!("  holdfast context update --master {address}\n  For each");
        next = next.replacen("  For each", &context, 1);
        next += "  For Prometheus: holdfast context prometheus --out DIR\n";
    }
    Outcome { file, summary, work_dir: own.work_dir, aside, taken, warnings }.print(output, &next)
}

/// The master that the config file describes before the restore.
struct OldMaster {
    flags: Flags,
    keys: Keys,
    has_data: bool,
    /// The clusters of its keys and of its data.
    clusters: Vec<String>,
    /// Its Raft address.
    address: String,
    /// The Raft addresses in `--peers` and in its data, which may be newer than the backup.
    members: Vec<String>,
}

impl OldMaster {
    async fn inspect(flags: Flags) -> Result<Self, Failure> {
        let (address, peers) = flags.peer_addresses().map_err(refused)?;
        let has_data = WorkDir(&flags.work_dir).has_data().map_err(|error| match error {
            StartError::InUse { .. } => {
                Failure::Refused(format!("master {} is running ({error}); stop it first", flags.id))
            }
            other => refused(other),
        })?;
        let keys = Keys::of_host(&flags);
        let mut clusters = keys.clusters.clone();
        let mut members: Vec<_> = peers.iter().map(ToString::to_string).collect();
        if let Some(data) = summary_of(&flags.work_dir).await {
            clusters.extend(data.cluster_id);
            members.extend(data.members.into_iter().map(|(_, _, address)| address));
        }
        Ok(Self { flags, keys, has_data, clusters, address: address.to_string(), members })
    }

    /// Returns whether a backup is of this master's cluster.
    fn fits(&self, backup: &Summary) -> bool {
        if self.clusters.is_empty() {
            return backup.masters.get(&self.flags.id) == Some(&self.address);
        }
        self.clusters.contains(&choice::cluster(backup))
    }

    /// Checks that it can keep its files, at `host` if that is given.
    fn check_kept(&self, host: Option<&str>, comparison: &Comparison) -> Result<(), Failure> {
        let public = self.flags.advertise.as_ref().unwrap_or(&self.flags.listen);
        if host.is_some_and(|it| tls::canonical_host(tls::host(public)).as_deref() != Some(it)) {
            return Err(Failure::Refused(format!(
                "{} has the data of the master at {public}; leave out --host to restore that \
                 master, or move its data away",
                self.flags.work_dir.display()
            )));
        }
        if comparison.adds_secrets_keys && self.flags.secrets_key.is_none() {
            let text = "the backup has secrets; add secrets-key = \"FILE\" to the config file, and \
                        the restore writes their key there";
            return Err(Failure::Refused(text.to_owned()));
        }
        Ok(())
    }
}

/// Finds the backup, and compares it with the keys. Also returns `old` if it keeps its files.
fn make_plan<'a>(
    sources: &Sources<'_>,
    host: Option<&str>,
    old: Option<&'a OldMaster>,
) -> Result<(Plan, Option<&'a OldMaster>), Failure> {
    let kept = old.filter(|it| host.is_none() || it.has_data);
    let mut plan = sources.find(|it| kept.is_none_or(|old| old.fits(it)))?;
    // With the new id, the data is from this same command, which is being repeated.
    let kept = kept.filter(|it| host.is_none() || it.flags.id != plan.new_id());
    if let Some(old) = kept {
        plan.keep_files(old.keys.clone(), sources)?;
        plan.comparison.iter().try_for_each(|it| old.check_kept(host, it))?;
    } else {
        let host = host.expect("without --host, there is a config file, and it is kept");
        plan.install_files(host, old.map(|it| it.keys.clone()), sources)?;
    }
    Ok((plan, kept))
}

/// Returns the keys that were taken, and the warnings. Keys that do not fit are no reason to
/// refuse, because they may be all that is left.
fn findings(comparison: &Comparison) -> (Vec<String>, Vec<String>) {
    let mismatches = comparison.mismatches.iter().map(ToString::to_string);
    (comparison.taken.clone(), mismatches.chain(comparison.warning.clone()).collect())
}

/// Refuses while another master responds, and returns the Raft addresses of all former masters.
fn check_stopped(plan: &Plan, kept: Option<&OldMaster>) -> Result<Vec<String>, Failure> {
    let known = plan.summary.masters.values().chain(kept.into_iter().flat_map(|it| &it.members));
    let others = known.filter(|it| kept.is_none_or(|old| old.address != **it));
    let peers = Vec::from_iter(others.cloned().collect::<BTreeSet<_>>());
    // A firewall usually opens the Raft port only to masters, which a new machine is not yet.
    let public = peers.iter().filter_map(|it| plan.backup.public_address(it));
    match guards::first_listening(&peers.iter().cloned().chain(public).collect::<Vec<_>>()) {
        None => Ok(peers),
        Some(address) => Err(Failure::Refused(format!(
            "a master answers at {address}: if it is restored already, add this host with \
             `holdfast join`; otherwise stop it (use --ignore-members if that is another process). \
             To test a backup, use `holdfast drill restore`"
        ))),
    }
}

/// A finished restore.
struct Outcome {
    file: PathBuf,
    summary: Summary,
    work_dir: PathBuf,
    /// The folder with the old data.
    aside: Option<PathBuf>,
    /// The keys that were taken from other sources.
    taken: Vec<String>,
    warnings: Vec<String>,
}

impl Outcome {
    fn print(&self, output: Output, next: &str) -> Result<(), Failure> {
        if output.is_data() {
            let mut shown = json!(self.summary);
            (shown["file"], shown["set_aside"]) = (json!(self.file), json!(self.aside));
            (shown["keys_taken"], shown["warnings"]) = (json!(self.taken), json!(self.warnings));
            return print_data(output, &shown);
        }
        print_summary(output, "restored to", &self.work_dir, &self.summary)?;
        let mut lines = vec![format!("the backup was {}", self.file.display())];
        lines.extend(self.aside.iter().map(|it| format!("the old data is in {}", it.display())));
        lines.extend(self.taken.iter().map(|it| format!("took {it}")));
        if !self.warnings.is_empty() {
            lines.push("until you start the master, you can repeat this with other --keys".into());
        }
        print(&format!("{}\n{next}", lines.join("\n")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_of_a_restore() {
        let with_second =
            |id, at: &str| distinct(vec![(MasterId(1), "a:1".into()), (MasterId(id), at.into())]);
        assert!(
            with_second(2, "b:1").is_ok()
                && with_second(1, "b:1").is_err()
                && with_second(2, "a:1").is_err()
        );
        assert_eq!(peer("2=10.0.0.2:6050"), Ok((MasterId(2), "10.0.0.2:6050".to_owned())));
        for wrong in ["", "2", "0=a:1", "x=a:1", "1=a", "1=0.0.0.0:6050"] {
            assert!(peer(wrong).is_err(), "{wrong}");
        }
    }
}
