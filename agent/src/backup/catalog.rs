//! Describes snapshots in their tags, so that a repository is usable without the masters' state.
//! The tags and file names are a storage format.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::time::{Duration, Instant};

use agent_protocol::backup::{
    Capture, FoundRepository, Health, Method, Origin, Repository, Round, Snapshot,
};
use serde_json::Value;

use super::locks::unlocking;
use super::restic::{Call, Restic};
use super::target::Target;
use super::{fail, within};
use crate::archive::mirror::TreeSize;

/// The file with the service's definition.
pub(super) const MANIFEST: &str = "holdfast.json";
/// The file with the output of a backup command.
pub(super) const OUTPUT: &str = "output";
/// Marks the snapshot with the manifest of a command's output. restic stores a stream alone.
pub(super) const MANIFEST_TAG: &str = "holds=definition";
/// The shortest time between two prunes of a repository. Each reads all of its trees.
const PRUNE_INTERVAL: Duration = Duration::from_secs(6 * 3_600);

/// Returns the tags that all snapshots of a job have.
pub(super) fn job_tags(capture: &Capture) -> String {
    let mut tags = vec![format!("holdfast={}", capture.token)];
    if let Some(Origin { cluster, generation, parents, health, definition, round }) =
        &capture.origin
    {
        let health = health.as_str();
        tags.push(format!(
            "cluster={cluster},generation={generation},health={health},definition={definition}"
        ));
        tags.extend(parents.iter().map(|(cluster, last)| format!("parent.{cluster}={last}")));
        if let Some(Round { id, started_at_ms, instances }) = round {
            tags.push(format!("round={id},round_ms={started_at_ms},instances={instances}"));
        }
    }
    tags.join(",")
}

/// Returns the tags of a snapshot that should have this many files.
pub(super) fn tags(snapshot: &Snapshot, files: u64, sizes: &[(String, TreeSize)]) -> String {
    let Snapshot { captured_at_ms, method, pause_ms, .. } = snapshot;
    let method = method.as_str();
    let mut tags =
        format!("captured_ms={captured_at_ms},method={method},pause_ms={pause_ms},files={files}");
    for (name, size) in sizes {
        tags += &format!(",bytes.{name}={}", size.bytes);
        if size.has_holes {
            tags += &format!(",sparse.{name}=1");
        }
    }
    tags
}

/// A snapshot as restic lists it.
pub(super) struct Listed(pub(super) Value);

impl Listed {
    fn id(&self) -> &str {
        self.0["id"].as_str().unwrap_or_default()
    }

    fn tags(&self) -> impl Iterator<Item = (&str, &str)> {
        let tags = self.0["tags"].as_array().into_iter().flatten();
        tags.filter_map(|tag| tag.as_str()?.split_once('='))
    }

    fn tag(&self, name: &str) -> Option<&str> {
        self.tags().find(|it| it.0 == name).map(|it| it.1)
    }

    fn origin(&self) -> Option<Origin> {
        // A snapshot of 0.3.0 has no generation, but its job ends with the leader's time.
        let started_ns = || self.job()?.split_once('-')?.1.parse::<u64>().ok();
        let parents = self.tags().filter_map(|(name, generation)| {
            Some((name.strip_prefix("parent.")?.to_owned(), generation.parse().ok()?))
        });
        let mut states = [Health::Healthy, Health::Unhealthy].into_iter();
        let health = states.find(|it| Some(it.as_str()) == self.tag("health"));
        Some(Origin {
            cluster: self.tag("cluster").unwrap_or_default().to_owned(),
            generation: self.number("generation").or_else(|| Some(started_ns()? / 1_000_000))?,
            parents: parents.collect(),
            health: health.unwrap_or_default(),
            definition: self.tag("definition").unwrap_or_default().to_owned(),
            round: self.round(),
        })
    }

    fn round(&self) -> Option<Round> {
        let (id, started_at_ms) = self.number("round").zip(self.number("round_ms"))?;
        Some(Round { id, started_at_ms, instances: self.tag("instances")?.parse().ok()? })
    }

    fn number(&self, name: &str) -> Option<u64> {
        self.tag(name)?.parse().ok()
    }

    /// Returns `None` for a snapshot that somebody else has made.
    fn job(&self) -> Option<&str> {
        self.tag("holdfast")
    }

    /// Returns the amount of data in a volume, and whether it has sparse files.
    pub(super) fn volume(&self, name: &str) -> Option<(u64, bool)> {
        Some((
            self.number(&format!("bytes.{name}"))?,
            self.tag(&format!("sparse.{name}")).is_some(),
        ))
    }

    /// Returns the backup if it is complete. restic also saves a snapshot that lacks files, and the
    /// agent may die before it has removed that.
    pub(super) fn complete(&self) -> Option<Snapshot> {
        let summary = &self.0["summary"];
        if summary["total_files_processed"].as_u64()? != self.number("files")? {
            return None;
        }
        let methods = [Method::Snapshot, Method::Reflink, Method::Copy, Method::Command];
        Some(Snapshot {
            id: self.id().to_owned(),
            captured_at_ms: self.number("captured_ms")?,
            method: methods.into_iter().find(|it| Some(it.as_str()) == self.tag("method"))?,
            pause_ms: self.number("pause_ms")?,
            bytes: summary["total_bytes_processed"].as_u64()?,
            added_bytes: summary["data_added_packed"].as_u64()?,
            origin: self.origin(),
        })
    }
}

/// Lists the snapshots, oldest first. A missing repository has none.
pub(super) async fn list(restic: &Restic<'_>) -> io::Result<Vec<Listed>> {
    Ok(list_if_present(restic).await?.unwrap_or_default())
}

/// Like [`list`], but returns `None` if the repository is missing.
pub(super) async fn list_if_present(restic: &Restic<'_>) -> io::Result<Option<Vec<Listed>>> {
    let all: Vec<Value> =
        match restic.output(&Call::new(["snapshots", "--json", "--no-lock"])).await {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            output => serde_json::from_str(&output?)?,
        };
    let mut all: Vec<Listed> = all.into_iter().map(Listed).collect();
    all.sort_by_cached_key(|it| (it.origin().map(|it| it.generation), it.number("captured_ms")));
    Ok(Some(all))
}

/// Removes these snapshots, the others of their jobs, and those of jobs without a complete one.
pub(super) async fn forget(restic: &Restic<'_>, ids: &[String]) -> io::Result<()> {
    let all = list(restic).await?;
    let named = all.iter().filter(|it| ids.iter().any(|id| id == it.id()));
    let named: BTreeSet<_> = named.filter_map(Listed::job).collect();
    let complete = all.iter().filter(|it| it.complete().is_some());
    let kept: BTreeSet<_> =
        complete.filter_map(Listed::job).filter(|it| !named.contains(it)).collect();
    let removed = all.iter().filter(|it| it.job().is_some_and(|job| !kept.contains(job)));
    let removed: Vec<&str> = removed.map(Listed::id).collect();
    if removed.is_empty() {
        return Ok(());
    }
    let call = Call::new(["forget", "--json", "--quiet"].into_iter().chain(removed.clone()));
    unlocking(restic, async || restic.output(&call).await).await?;
    // restic succeeds even if the target refuses every delete.
    let left = list(restic).await?;
    if left.iter().any(|it| removed.contains(&it.id())) {
        return fail(format!(
            "{} refuses deletes; allow them, or remove `keep`",
            restic.repository
        ));
    }
    let (pruned, name) = (&restic.job.shared.pruned, restic.repository.to_string());
    pruned.lock().retain(|_, at| at.elapsed() < PRUNE_INTERVAL);
    if left.is_empty() || !pruned.lock().contains_key(&name) {
        let call = Call::new(["prune", "--quiet"]);
        unlocking(restic, async || restic.output(&call).await).await?;
        pruned.lock().insert(name, Instant::now());
    }
    Ok(())
}

/// Lists the backups in all repositories below `base`. One that cannot be read fails the scan,
/// because it may have the newest backup.
pub(super) async fn scan(
    first: &Restic<'_>,
    base: &Repository,
) -> io::Result<Vec<FoundRepository>> {
    let names = Target::open(first.job, base, first.secrets).await?.list().await;
    let mut found = Vec::new();
    for name in names.map_err(within(format!("cannot list {base}")))? {
        let repository = Repository { path: format!("{}/{name}", base.path), ..base.clone() };
        let restic = first.open(&repository).await?;
        let all = match list(&restic).await {
            // One that `keep` has emptied may have missed a change of the password.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                restic.target.lacks_snapshots().await?.then(Vec::new).ok_or(error)?
            }
            listed => listed?,
        };
        let mut jobs = BTreeSet::new();
        // Of several attempts of a job, the last is the one that was reported.
        let complete =
            all.iter().rev().filter(|it| it.complete().is_some() && jobs.insert(it.job()));
        let complete: Vec<&Listed> = complete.take(FoundRepository::SNAPSHOTS_MAX).collect();
        let Some(&newest) = complete.first() else { continue };
        let is_command = newest.tag("method") == Some(Method::Command.as_str());
        let holder = all
            .iter()
            .find(|it| is_command && it.job() == newest.job() && it.tag("holds").is_some());
        let dump =
            Call::new(["dump", "--json", "--no-lock", holder.unwrap_or(newest).id(), MANIFEST]);
        let manifest = match restic.output(&dump).await {
            // Damage in one repository must not hide the backups in the others.
            Err(error) if error.kind() == ErrorKind::InvalidData => String::new(),
            manifest => manifest?,
        };
        found.push(FoundRepository {
            path: repository.path.clone(),
            instance: newest.0["hostname"].as_str().unwrap_or_default().to_owned(),
            manifest,
            snapshots: complete.into_iter().rev().filter_map(Listed::complete).collect(),
        });
    }
    Ok(found)
}
