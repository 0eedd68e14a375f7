//! The steps that `snapshot restore --config` and `drill restore` share, so that a rehearsal cannot
//! disagree with the real restore. Making a plan changes nothing.

use std::path::{Path, PathBuf};

use master::config::{Address, Flags};
use master::offline::backup::{Backup, Summary};
use master::offline::keys::{Comparison, Keys, SECRETS_KEY};
use raft::WorkDir;
use resources::types::id::MasterId;
use schema::MasterFiles;

use super::choice::{self, Cause, Fault};
use super::refused;
use crate::cli::commands::init::join;
use crate::exit::Failure;

/// The files that the operator has given.
pub(crate) struct Sources<'a> {
    /// A backup, or a directory of backups.
    backups: &'a Path,
    /// The value of `--cluster`.
    cluster: Option<&'a str>,
    keys: Vec<Keys>,
    /// The files of a new master, for each of `keys` that has them, and its public port.
    masters: Vec<Option<(MasterFiles, u16)>>,
}

impl<'a> Sources<'a> {
    /// Reads and verifies the files of `--keys`.
    pub(crate) fn read(
        backups: &'a Path,
        keys: &[PathBuf],
        cluster: Option<&'a str>,
    ) -> Result<Self, Fault> {
        let with_port = |saved: MasterFiles| {
            let first = saved.masters.first().and_then(|it| it.parse::<Address>().ok());
            first.map(|it| (saved, it.port)).ok_or("it has no master's address")
        };
        let read = |path: &PathBuf| {
            let read = Keys::read(path)
                .and_then(|(keys, saved)| Ok((keys, saved.map(with_port).transpose()?)));
            read.map_err(|reason| {
                Cause::Keys.of(Failure::Usage(format!("--keys {}: {reason}", path.display())))
            })
        };
        let (keys, masters) = keys.iter().map(read).collect::<Result<_, _>>()?;
        Ok(Self { backups, cluster, keys, masters })
    }

    /// Returns whether a file has all that a new machine needs.
    pub(crate) fn can_install(&self) -> bool {
        self.masters.iter().any(Option::is_some)
    }

    /// Finds the backup of `--cluster`, or else one that `fits` and belongs to the keys.
    pub(crate) fn find(&self, fits: impl Fn(&Summary) -> bool) -> Result<Plan, Fault> {
        let known: Vec<_> = self.keys.iter().flat_map(|it| &it.clusters).collect();
        let (file, backup) = choice::find(self.backups, |it| {
            let id = choice::cluster(it);
            let has_keys = known.is_empty() || known.contains(&&id);
            self.cluster.map_or_else(|| has_keys && fits(it), |chosen| chosen == id)
        })?;
        Ok(Plan { file, summary: backup.summary(), backup, comparison: None, installation: None })
    }
}

/// A restore that has been checked.
pub(crate) struct Plan {
    pub(crate) file: PathBuf,
    pub(crate) backup: Backup,
    pub(crate) summary: Summary,
    /// `None` while no keys are known.
    pub(crate) comparison: Option<Comparison>,
    /// The files of a new machine, and its public port.
    installation: Option<(MasterFiles, u16)>,
}

impl Plan {
    /// Returns the id of a master on a new machine. Like one that joins, it gets an unused id.
    pub(crate) fn new_id(&self) -> u64 {
        self.summary.masters.keys().copied().fold(100, u64::max).saturating_add(1)
    }

    /// Compares the backup with the keys of a host that keeps its files.
    pub(crate) fn keep_files(&mut self, own: Keys, sources: &Sources<'_>) -> Result<(), Fault> {
        self.compare(own, &sources.keys)
    }

    /// Prepares the files of a new master on `host`, from the saved file with the latest
    /// authorities. The host's `old` keys may still be newer, or have a missing key.
    pub(crate) fn install_files(
        &mut self,
        host: &str,
        old: Option<Keys>,
        sources: &Sources<'_>,
    ) -> Result<(), Fault> {
        let cluster = choice::cluster(&self.summary);
        let all = sources.keys.iter().zip(&sources.masters);
        let complete = all.filter_map(|(keys, files)| Some((keys, files.as_ref()?)));
        // Of equal files, the first one wins.
        let best = complete.rev().max_by_key(|(it, _)| (it.may_be_of(&cluster), it.step));
        let (keys, (saved, port)) = best.ok_or_else(|| {
            let text = "--host needs --keys with the output of `holdfast snapshot keys`";
            Cause::Keys.of(Failure::Usage(text.to_owned()))
        })?;
        self.compare(keys.clone(), &sources.keys.iter().cloned().chain(old).collect::<Vec<_>>())?;
        let mut saved = saved.clone();
        saved.id = self.new_id();
        host.clone_into(&mut saved.names[0]);
        saved.masters = vec![Address { host: host.to_owned(), port: *port }.to_string()];
        if let Some(it) = self.comparison.as_ref().filter(|it| it.adds_secrets_keys) {
            saved.files.insert(SECRETS_KEY.to_owned(), it.keys.secrets.clone());
        }
        self.installation = Some((saved, *port));
        Ok(())
    }

    fn compare(&mut self, own: Keys, offered: &[Keys]) -> Result<(), Fault> {
        let comparison = self.backup.compare(own, offered);
        self.comparison = Some(comparison.map_err(|it| Cause::Keys.of(Failure::Refused(it)))?);
        Ok(())
    }

    /// Restores the master of `config`, which `parse` reads. Returns its flags, and the folder with
    /// its old data.
    pub(crate) async fn execute(
        self,
        config: &Path,
        parse: impl FnOnce(&Path) -> Result<Flags, Failure>,
    ) -> Result<(Flags, Option<PathBuf>), Fault> {
        if let Some((saved, port)) = &self.installation {
            join::master::install(config, saved, *port).map_err(|it| Cause::Keys.of(it))?;
        }
        let own = parse(config).map_err(|it| Cause::Keys.of(it))?;
        let (address, _) = own.peer_addresses().map_err(|it| Cause::Keys.of(refused(it)))?;
        // From here on, an interrupted restore keeps the master from starting with half its keys.
        let aside = WorkDir(&own.work_dir).set_aside().map_err(|it| Cause::Host.of(refused(it)))?;
        if let Some(comparison) = &self.comparison {
            comparison.store(&own).map_err(|it| Cause::Host.of(Failure::Refused(it)))?;
        }
        let (id, dir) = (MasterId(own.id), own.work_dir.clone());
        let restored = self.backup.restore(id, [(id, address.to_string())].into(), dir).await;
        restored.map_err(|it| Cause::Host.of(refused(it)))?;
        Ok((own, aside))
    }
}
