//! `holdfast snapshot restore`. Every check comes before the first change to the work directory,
//! and nothing is deleted.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use clap::Args;
use master::config::{Address, Flags};
use master::offline::backup::{Backup, Summary, cluster_of};
use master::offline::guards;
use raft::{StartError, WorkDir};
use resources::types::id::MasterId;
use schema::MasterFiles;
use serde_json::{Value, json};

use super::{choice, print_summary, refused};
use crate::MASTER;
use crate::cli::commands::init::join;
use crate::cli::output::{Output, print, print_data};
use crate::exit::Failure;
use crate::progress::Progress;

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
    /// On a new machine: write the config file and keys from this output of `snapshot keys`
    #[arg(long, value_name = "FILE", requires_all = ["config", "host"], conflicts_with = "id")]
    keys: Option<PathBuf>,
    /// Name or IP address of the new machine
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
    let Some(config) = &flags.config else {
        let peers = distinct(flags.peers.clone())?;
        let (id, work_dir) = flags.id.zip(flags.work_dir.clone()).expect("clap requires both");
        let (file, backup) = flags.find(&[], |_| true)?;
        let summary = backup.summary();
        backup.restore(MasterId(id), peers, work_dir.clone()).await.map_err(refused)?;
        fix_owner(&work_dir, None)?;
        drop(progress);
        let next = "start the masters, then see what waits for you: holdfast restore status\n";
        return report(output, &summary, [&file, &work_dir], None, next);
    };
    let installed = match flags.keys.as_deref().zip(flags.host.as_deref()) {
        Some((keys, host)) => Some(flags.install(config, keys, host)?),
        None => None,
    };
    let own = read_config(config)?;
    let (address, others) = own.peer_addresses().map_err(refused)?;
    let (address, dir) = (address.to_string(), WorkDir(&own.work_dir));
    dir.has_data().map_err(|error| match error {
        StartError::InUse { .. } => {
            Failure::Refused(format!("master {} is running ({error}); stop it first", own.id))
        }
        other => refused(other),
    })?;
    let mut known = guards::clusters(&own.tls.issuer_dir());
    known.extend(cluster_of(dir.0).await);
    let is_member = |it: &Summary| it.masters.get(&own.id) == Some(&address);
    let (file, backup) = installed.map_or_else(|| flags.find(&known, is_member), Ok)?;
    let summary = backup.summary();
    let mut former: Vec<_> = others.iter().map(ToString::to_string).collect();
    former.extend(summary.masters.values().cloned());
    former.retain(|it| *it != address && !flags.ignore_members);
    former.sort();
    former.dedup();
    if let Some(peer) = former.iter().find(|it| guards::is_listening(it)) {
        return Err(Failure::Refused(format!(
            "a master answers at {peer}: if it is restored already, add this host with `holdfast \
             join`; otherwise stop it (use --ignore-members if that is another process)"
        )));
    }
    progress.set_text(|| format!("writing {}", dir.0.display()));
    let (id, aside) = (MasterId(own.id), dir.set_aside().map_err(refused)?);
    backup.restore(id, [(id, address)].into(), dir.0.to_owned()).await.map_err(refused)?;
    guards::record_left_behind(dir.0, &former).map_err(refused)?;
    fix_owner(dir.0, Some(config))?;
    drop(progress);
    let mut next = NEXT.to_owned();
    if let Some(address) =
        flags.keys.as_ref().map(|_| own.advertise.as_ref().unwrap_or(&own.listen))
    {
        let context = format!("  holdfast context update --master {address}\n  For each");
        next = next.replacen("  For each", &context, 1);
        next += "  For Prometheus: holdfast context prometheus --out DIR\n";
    }
    report(output, &summary, [&file, dir.0], aside.as_deref(), &next)
}

impl Restore {
    /// Finds a backup of a `known` cluster. If none is known, `fits` decides.
    fn find(
        &self,
        known: &[String],
        fits: impl Fn(&Summary) -> bool,
    ) -> Result<(PathBuf, Backup), Failure> {
        let known = self.cluster.as_ref().map_or(known, std::slice::from_ref);
        choice::find(&self.file, |it| {
            if known.is_empty() { fits(it) } else { known.contains(&choice::cluster(it)) }
        })
    }

    /// Finds the backup that belongs to the keys, and writes the files of a new machine.
    fn install(
        &self,
        config: &Path,
        keys: &Path,
        host: &str,
    ) -> Result<(PathBuf, Backup), Failure> {
        let unusable =
            |reason: &str| Failure::Usage(format!("--keys {}: {reason}", keys.display()));
        let text = edge::input::read_file(keys).map_err(|it| unusable(&it.to_string()))?;
        // The parser's error could quote a key.
        let saved =
            serde_json::from_str::<MasterFiles>(&text).ok().filter(|it| !it.names.is_empty());
        let port = |it: &MasterFiles| Some(it.masters.first()?.parse::<Address>().ok()?.port);
        let saved = saved.and_then(|it| Some((port(&it)?, it)));
        let (port, mut saved) =
            saved.ok_or_else(|| unusable("expected the output of `holdfast snapshot keys`"))?;
        let json = |name: &str| {
            let text = saved.files.get(&format!("issuer/{name}"));
            text.and_then(|it| serde_json::from_str::<Value>(it).ok()).unwrap_or_default()
        };
        let known: Vec<String> = serde_json::from_value(json(guards::CLUSTERS)).unwrap_or_default();
        let (file, backup) = self.find(&known, |_| false)?;
        let step = serde_json::from_value(json("rotation.json")["step"].clone());
        if backup.rotation_step() > step.unwrap_or_default() {
            anstream::eprintln!(
                "warning: the keys are from before the end of a `holdfast ca rotate`; repeat this \
                 with newer ones, or see \"New machines\" in docs/backups/restoring.md"
            );
        }
        // Like a master that joins, it gets an id that no former master had.
        saved.id = backup.summary().masters.into_keys().fold(100, u64::max).saturating_add(1);
        host.clone_into(&mut saved.names[0]);
        saved.masters = vec![Address { host: host.to_owned(), port }.to_string()];
        join::master::install(config, &saved, port)?;
        Ok((file, backup))
    }
}

fn report(
    output: Output,
    summary: &Summary,
    [file, work_dir]: [&Path; 2],
    aside: Option<&Path>,
    next: &str,
) -> Result<(), Failure> {
    if output.is_data() {
        let mut shown = json!(summary);
        (shown["file"], shown["set_aside"]) = (json!(file), json!(aside));
        return print_data(output, &shown);
    }
    print_summary(output, "restored to", work_dir, summary)?;
    let aside = aside.map(|it| format!("the old data is in {}\n", it.display()));
    print(&format!("the backup was {}\n{}{next}", file.display(), aside.unwrap_or_default()))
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
