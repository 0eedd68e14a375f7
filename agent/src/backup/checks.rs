//! The steps that gather evidence: that a target can take a backup, and that a backup can be read.
//! None takes a lock or changes a repository.

use std::cell::Cell;
use std::io;

use agent_protocol::backup::Probe;

use super::restic::{Call, Restic};
use super::target::Target;
use super::{catalog, fail, restore, store, within};

/// Tests the target, the listing that a new cluster would need, and the password.
pub(super) async fn probe(restic: &Restic<'_>, probe: &Probe) -> io::Result<()> {
    let (repository, (parent, name)) = (&restic.repository, restic.repository.split());
    let service = &parent.path;
    store::check_outside_volumes(restic)?;
    let target = Target::open(restic.job, &parent, restic.secrets).await?;
    let names = target.list().await.map_err(within(format!("cannot list {parent}")))?;
    if probe.writes {
        target.test_write().await.map_err(within(format!("cannot write to {parent}")))?;
    }
    let exists = names.iter().any(|it| it == name);
    let listed = if exists { catalog::list_if_present(restic).await? } else { None };
    let all: Vec<_> = listed.iter().flatten().filter_map(catalog::Listed::complete).collect();
    let is_missing = |id: &&String| !all.iter().any(|it| it.id.starts_with(*id));
    match probe.snapshots.iter().filter(is_missing).count() {
        0 => {}
        _ if listed.is_none() => return store::repository_is_missing(repository),
        count => {
            return fail(format!(
                "{repository} lacks {count} of the listed backups; find what removes its files, \
                 and run `holdfast backup scan {service}`"
            ));
        }
    }
    let mut origins = all.iter().filter_map(|it| it.origin.as_ref());
    let foreign = origins.find(|it| match probe.known.get(&it.cluster) {
        // The backups of 0.3.0 name no cluster, and the list may lack old ones.
        _ if it.cluster.is_empty() => probe.snapshots.is_empty(),
        known => known < Some(&it.generation),
    });
    foreign.map_or(Ok(()), |_| {
        fail(format!(
            "{repository} has backups of another cluster; change `backup.to`, or if they are this \
             service's, run `holdfast backup scan {service}`"
        ))
    })
}

/// Finds the repository as `service restore --from` would, which reads all those of the service.
pub(super) async fn find_by_scan(restic: &Restic<'_>) -> io::Result<()> {
    let found = catalog::scan(restic, &restic.repository.split().0).await?;
    if found.iter().any(|it| it.path == restic.repository.path && !it.manifest.is_empty()) {
        return Ok(());
    }
    fail(format!("there is no readable backup at {}", restic.repository))
}

/// Checks that the repository has every pack that its snapshots need, or else reads and decrypts
/// all data of one snapshot. `restic check` could read only the data of all snapshots.
pub(super) async fn verify(restic: &Restic<'_>, id: &str, only_structure: bool) -> io::Result<()> {
    restore::inspect(restic, id).await?;
    if !only_structure {
        let read = restore::dump(restic, id, "/", None).await;
        return read.map_err(within("the backup is damaged or unreadable"));
    }
    // The cache spares the download of trees. The names of the packs still come from the target.
    let (call, errors) =
        (Call::new(["check", "--json", "--no-lock", "--with-cache"]), Cell::new(0));
    let count = |it: serde_json::Value| errors.set(it["num_errors"].as_u64().unwrap_or(0));
    let checked = restic.follow(&call, count).await;
    if errors.get() == 0 {
        return checked;
    }
    restic.job.note_damage();
    checked.map_err(within("the repository lacks data"))
}
