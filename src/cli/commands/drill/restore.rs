//! `holdfast drill restore`: restores a backup into a private directory, and starts a master on it
//! that has no network.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::UNIX_EPOCH;

use clap::Args;
use master::offline::backup::Summary;
use master::offline::keys::{Comparison, Keys, Mismatch};
use master::offline::owner::as_owner;
use master::offline::rehearsal::{RehearsalError, rehearse};
use serde_json::{Value, json};

use crate::MASTER;
use crate::cli::commands::snapshot::choice::{Cause, Fault};
use crate::cli::commands::snapshot::plan::{Plan, Sources};
use crate::cli::output::human::count;
use crate::cli::output::{Output, Screen, print, print_data, print_line, table, time};
use crate::exit::{self, DETAIL_INDENT, Failure};
use crate::progress::Progress;
use crate::signals::Interrupts;

/// The host in the rehearsed master's files. It never binds or dials it.
const HOST: &str = "127.0.0.1";
/// Ample room for a master's keys and configuration.
const KEY_FILES_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, Args)]
pub(crate) struct Rehearsal {
    /// A backup, or a directory from which to take the newest one that verifies
    backup: PathBuf,
    /// The output of `snapshot keys`, or a key file for secrets; can be repeated
    #[arg(long, value_name = "FILE")]
    keys: Vec<PathBuf>,
    /// Rehearse this cluster, if there are backups of several
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
}

/// The findings of a rehearsal, as far as it got.
#[derive(Default)]
struct Report {
    backup: Option<(PathBuf, Summary)>,
    keys: Option<KeysReport>,
    has_started: bool,
    faults: Vec<(Cause, String)>,
    warning: Option<String>,
}

struct KeysReport {
    opens_secrets: bool,
    /// The generation of the certificate authorities, if the files have any.
    generation: Option<u64>,
}

pub(super) async fn run(output: Output, flags: Rehearsal) -> Result<(), Failure> {
    let mut report = Report::default();
    match report.fill(&flags).await {
        Ok(()) => {}
        Err(Fault { failure: interrupted @ Failure::Exit(_), .. }) => return Err(interrupted),
        Err(Fault { cause, failure }) => report.faults.push((cause, failure.text().to_owned())),
    }
    if output.is_data() {
        print_data(output, &report.json())?;
    } else {
        report.print()?;
    }
    let faults = report.faults.iter();
    let lines = faults.map(|(cause, text)| format!("\n{DETAIL_INDENT}{}: {text}", name(*cause)));
    match lines.collect::<String>() {
        lines if lines.is_empty() => Ok(()),
        lines => Err(Failure::Refused(format!("a restore would fail, because of:{lines}"))),
    }
}

const fn name(cause: Cause) -> &'static str {
    match cause {
        Cause::Backup => "backup",
        Cause::Keys => "keys",
        Cause::Host => "host",
    }
}

impl Report {
    async fn fill(&mut self, flags: &Rehearsal) -> Result<(), Fault> {
        let progress = Progress::start(format!("verifying {}", flags.backup.display()));
        let (backup, cluster) = (&flags.backup, flags.cluster.as_deref());
        // Unusable keys must not hide the state of the backup.
        let sources = Sources::read(backup, &flags.keys, cluster).or_else(|fault| {
            self.faults.push((fault.cause, fault.failure.text().to_owned()));
            Sources::read(backup, &[], cluster)
        })?;
        let mut plan = sources.find(|_| true)?;
        self.backup = Some((plan.file.clone(), plan.summary.clone()));
        if sources.can_install() {
            plan.install_files(HOST, None, &sources)?;
        } else if !flags.keys.is_empty() && self.faults.is_empty() {
            plan.keep_files(Keys::default(), &sources)?;
        }
        plan.comparison.iter().for_each(|it| self.add(it));

        progress.set_text(|| "starting a master on the backup".to_owned());
        // Until here, a signal may simply end the process, because there is nothing to remove.
        let mut interrupts = Interrupts::new().map_err(unusable_host)?;
        let dir = PrivateDir::create().map_err(unusable_host)?;
        tokio::select! {
            result = Box::pin(start(plan, &dir.path, sources.can_install())) => result?,
            () = interrupts.next() => return Err(Cause::Host.of(Failure::Exit(exit::INTERRUPTED))),
        }
        self.has_started = true;
        Ok(())
    }

    fn add(&mut self, comparison: &Comparison) {
        let mut opens_secrets = true;
        for mismatch in &comparison.mismatches {
            let (cause, is_about_secrets) = match mismatch {
                Mismatch::DamagedSecret(_) => (Cause::Backup, true),
                Mismatch::MissingKey(_) => (Cause::Keys, true),
                Mismatch::RetiredAuthorities { .. } | Mismatch::OtherCluster(_) => {
                    (Cause::Keys, false)
                }
            };
            opens_secrets &= !is_about_secrets;
            self.faults.push((cause, mismatch.to_string()));
        }
        let generation = comparison.keys.step.map(|it| it.generation);
        self.keys = Some(KeysReport { opens_secrets, generation });
        self.warning.clone_from(&comparison.warning);
    }

    /// Returns the Unix time of the backup. For one of an earlier release, the file's time is used.
    fn time(&self) -> Option<u64> {
        let (file, summary) = self.backup.as_ref()?;
        let modified = || as_owner(file, |it| it.metadata()?.modified()).ok();
        let modified = || modified()?.duration_since(UNIX_EPOCH).ok();
        summary.saved_at.or_else(|| modified().map(|it| it.as_secs()))
    }

    fn json(&self) -> Value {
        let fault =
            |(cause, text): &(Cause, String)| json!({"cause": name(*cause), "message": text});
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        json!({
            "restorable": self.faults.is_empty(),
            "faults": self.faults.iter().map(fault).collect::<Value>(),
            "warnings": Vec::from_iter(&self.warning),
            "file": self.backup.as_ref().map(|it| &it.0),
            "backup": self.backup.as_ref().map(|it| &it.1),
            "age_seconds": self.time().map(|it| now.saturating_sub(it)),
            "started": self.has_started,
            "keys_open_secrets": self.keys.as_ref().map(|it| it.opens_secrets),
            "ca_generation": self.keys.as_ref().and_then(|it| it.generation),
        })
    }

    fn print(&self) -> Result<(), Failure> {
        let Some((file, summary)) = &self.backup else { return Ok(()) };
        let by = if summary.saved_at.is_some() { "" } else { ", by the time of the file" };
        let saved = self.time().map(|it| it as f64);
        let saved = saved.map(|it| format!("{}, {} ago{by}", time::date(it), time::age(it)));
        let contents = [
            count(summary.masters.len(), "master"),
            count(summary.agents.len(), "agent"),
            count(summary.agents.iter().map(|it| it.volumes).sum(), "volume"),
            count(summary.services, "service"),
            count(summary.frameworks, "framework"),
            count(summary.tasks, "task"),
            count(summary.secrets, "secret"),
        ];
        let secrets = match &self.keys {
            None => "not checked",
            Some(it) if it.opens_secrets => "the keys open all of them",
            Some(_) => "the keys do not open all of them",
        };
        let generation = self.keys.as_ref().and_then(|it| it.generation);
        let authorities = generation.map(|it| format!("generation {it}"));
        let start = if self.has_started { "a master led" } else { "no master led" };
        let cluster = summary.cluster_id.as_ref().map(ToString::to_string).unwrap_or_default();
        let fields = [
            ("backup", file.display().to_string()),
            ("saved", saved.unwrap_or_default()),
            ("cluster", format!("{cluster}, entry {}", summary.index)),
            ("contents", contents.join(", ")),
            ("start", start.to_owned()),
            ("secrets", secrets.to_owned()),
            ("authorities", authorities.unwrap_or_else(|| "not checked".to_owned())),
        ];
        let fields = fields.map(|(name, value)| [name.to_owned(), value]);
        print(&table::render_fields(&fields, Screen::of_output()))?;
        self.warning.iter().for_each(|it| anstream::eprintln!("warning: {it}"));
        match (self.faults.is_empty(), &self.keys) {
            (false, _) => Ok(()),
            (true, Some(_)) => print_line("a restore with these keys would work"),
            (true, None) => print_line("the backup is usable; add --keys to check your keys too"),
        }
    }
}

/// Executes the plan in `dir`, and starts its master.
async fn start(plan: Plan, dir: &Path, installs_config: bool) -> Result<(), Fault> {
    let config = dir.join("master.toml");
    if !installs_config {
        let text = format!("id = 1\nlisten = '{HOST}:5050'\npeers = '1={HOST}:6050'\n");
        std::fs::write(&config, text).map_err(unusable_host)?;
    }
    // Neither the environment nor the saved configuration may lead to a real master's directory.
    let parse = |config: &Path| {
        let paths = [("config", config), ("work-dir", &dir.join("master-data"))];
        let argv = paths.map(|(flag, path)| format!("--{flag}={}", path.display()));
        MASTER.parse_alone(&argv).map(|it| it.0).map_err(Failure::Refused)
    };
    let (flags, _) = plan.execute(&config, parse).await?;
    let refused = |cause: Cause, text| cause.of(Failure::Refused(text));
    let config = flags.into_config().map_err(|it| refused(Cause::Keys, it.to_string()))?;
    rehearse(config).await.map_err(|error| {
        let cause = match error {
            RehearsalError::Certificates(_) => Cause::Keys,
            RehearsalError::Storage(_) => Cause::Host,
            RehearsalError::State(_) => Cause::Backup,
        };
        refused(cause, error.to_string())
    })
}

fn unusable_host(error: io::Error) -> Fault {
    let dir = std::env::temp_dir();
    let text = format!("cannot rehearse in {}: {error}; set TMPDIR to change that", dir.display());
    Cause::Host.of(Failure::Refused(text))
}

/// A temporary directory for the cluster's keys and state. Another process removes it when a pipe
/// from this one closes, so that it is also removed after a crash or SIGKILL.
struct PrivateDir {
    path: PathBuf,
    remover: Child,
}

impl PrivateDir {
    fn create() -> io::Result<Self> {
        let name = format!("holdfast-rehearsal-{:032x}", rand::random::<u128>());
        let path = std::path::absolute(std::env::temp_dir().join(name))?;
        let mut command = Command::new("/bin/sh");
        command.args(["-c", r#"trap '' HUP INT TERM; read -r line; command -p rm -rf "$0""#]);
        // Its own process group keeps it out of the reach of signals for this command.
        command.arg(&path).process_group(0).stdin(Stdio::piped()).stdout(Stdio::null());
        let dir = Self { remover: command.spawn()?, path };
        DirBuilder::new().mode(0o700).create(&dir.path)?;
        // A failure to install the keys counts against them, so a full disk must show earlier.
        let probe = dir.path.join("probe");
        std::fs::write(&probe, vec![1; KEY_FILES_BYTES_MAX])?;
        std::fs::remove_file(probe).map(|()| dir)
    }
}

impl Drop for PrivateDir {
    fn drop(&mut self) {
        // Waiting closes the pipe. The remover prints its own errors.
        drop(self.remover.wait());
    }
}
