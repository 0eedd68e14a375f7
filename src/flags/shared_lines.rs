//! Brings the shared settings into the configuration of a process that starts. The cluster's
//! settings change the `# shared` lines only in memory, so the file can be read-only.

use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use clap::Args;
use durable::Draft;
use edge::settings::{LocalCopy, Start};
use toml::Table;

use super::shared::{self, Kind};
use super::{ConfigFile, Unchecked, overlay};
use crate::exit::Failure;
use crate::{AGENT, MASTER, document};

/// Returns the lines of `holdfast init` that a shared setting supersedes, for a `listen` address.
pub(crate) type Generated = fn(Kind, &str) -> String;

/// The input of one start.
#[derive(Default)]
pub(crate) struct Prepared {
    /// The text to use for the config file.
    pub(crate) config: String,
    /// `None` if the process does not follow the cluster's settings.
    pub(crate) start: Option<Start>,
    pub(crate) warnings: Vec<String>,
}

impl Prepared {
    /// Applies a master's copy of the settings.
    pub(crate) fn master(argv: &[String], generated: Generated) -> Result<Self, Failure> {
        let flags = MASTER.peek::<master::Flags>(argv, None)?;
        let mut new = Self { config: flags.config.clone(), ..Self::default() };
        if let Some(dir) = directory(flags.values.get("tls-cert")) {
            let issuer =
                flags.values.get("issuer-dir").map_or_else(|| dir.join("issuer"), |it| path(it));
            new.begin::<master::Flags>(Kind::Master, argv, &flags, [&issuer, &dir], generated)?;
        }
        Ok(new)
    }

    /// Updates an agent's copy of the settings, and applies it.
    pub(crate) async fn agent(argv: &[String], generated: Generated) -> Result<Self, Failure> {
        let flags = AGENT.peek::<agent::Flags>(argv, None)?;
        let mut new = Self { config: flags.config.clone(), ..Self::default() };
        let Some(dir) = directory(flags.values.get("tls-cert")) else { return Ok(new) };
        let (parsed, _, notes) = AGENT.parse_text(argv, Some(&new.config))?;
        match update(notes.config.as_deref(), &parsed, generated).await {
            Ok(Update::NotFollowed) => return Ok(new),
            Ok(Update::SameLines) => {}
            Ok(Update::NewLines { text, changes }) => {
                let path = notes.config.unwrap_or_default();
                new.warnings.push(format!("updated the shared settings in {path}: {changes}"));
                new.config = text;
            }
            Err(reason) => new.warnings.push(format!(
                "cannot update the shared settings, so the last ones apply until the next start: \
                 {reason}"
            )),
        }
        new.begin::<agent::Flags>(Kind::Agent, argv, &flags, [&dir, &dir], generated)?;
        Ok(new)
    }

    fn begin<F: Args>(
        &mut self,
        kind: Kind,
        argv: &[String],
        flags: &Unchecked,
        [copy_dir, own_dir]: [&Path; 2],
        generated: Generated,
    ) -> Result<(), Failure> {
        let process = kind.process();
        let generated = generated(kind, flags.values.get("listen").map_or("", String::as_str));
        let mut file = ConfigFile::parse(&self.config).map_err(Failure::Usage)?;
        let own = process.peek::<F>(argv, Some(&file.edits(process, &generated)))?;
        let copy = LocalCopy::read(copy_dir).map_err(|reason| self.warnings.push(reason));
        let mut start = Start::begin(own_dir, copy.ok().map(|it| it.flags));
        overlay::apply(&mut file.shared, &start.overlay);
        file.inherited.retain(|name, _| !start.overlay.contains_key(name));
        let values = file.inherited.iter().chain(&file.shared);
        start.applied.values =
            values.map(|(name, it)| (name.clone(), overlay::shown(name, it))).collect();
        start.applied.own = own.values.into_keys().collect();
        if let Some(failed) = &start.applied.failed {
            let reason = &failed.reason;
            self.warnings.push(format!("using the previous shared settings, because: {reason}"));
        }
        if !start.overlay.is_empty() {
            self.config = file.render(process, &generated);
        }
        self.start = Some(start);
        Ok(())
    }
}

fn path(written: &str) -> PathBuf {
    edge::flag_value::path(edge::input::unquote(written)).into()
}

fn directory(certificate: Option<&String>) -> Option<PathBuf> {
    Some(path(certificate?).parent()?.to_owned())
}

enum Update {
    /// The masters do not know the agent's certificate.
    NotFollowed,
    SameLines,
    NewLines {
        text: String,
        changes: String,
    },
}

/// Stores the masters' shared settings for the agent with this config file.
pub(crate) async fn update_shared_settings(
    path: &str,
    flags: &agent::Flags,
    generated: Generated,
) -> Result<(), String> {
    update(Some(path), flags, generated).await.map(drop)
}

async fn update(
    config: Option<&str>,
    flags: &agent::Flags,
    generated: Generated,
) -> Result<Update, String> {
    let Some(fetched) = Box::pin(agent::fetch_shared_settings(flags)).await? else {
        return Ok(Update::NotFollowed);
    };
    if let Some((overlay, dir)) = fetched.overlay.zip(directory(flags.tls.tls_cert.as_ref())) {
        LocalCopy { version: 0, flags: overlay }.write(&dir)?;
    }
    let Some((path, shared)) = config.zip(fetched.toml) else { return Ok(Update::SameLines) };
    write_lines(
        path,
        &generated(Kind::Agent, &flags.listen),
        shared::check(Kind::Agent, document::toml(&shared)?)?,
    )
}

/// Writes the flags of `holdfast init` into the config file of a joined agent.
fn write_lines(path: &str, generated: &str, shared: Table) -> Result<Update, String> {
    let old = edge::input::read_file(path).map_err(|error| format!("{path}: {error}"))?;
    let mut config = ConfigFile::parse(&old)?;
    let before = std::mem::replace(&mut config.shared, shared);
    let text = config.render(AGENT, generated);
    if text == old {
        return Ok(Update::SameLines);
    }
    let write = || -> std::io::Result<()> {
        let real = std::fs::canonicalize(path)?;
        // A setting such as `docker-config` may hold a secret.
        let draft = Draft::create_concurrent(&real, real.metadata()?.permissions().mode() & 0o770)?;
        draft.file().write_all(text.as_bytes())?;
        // An agent whose file does not parse could not fetch the correction.
        let argv = [format!("--config={}", draft.temporary_path().display())];
        AGENT.parse_alone::<agent::Flags>(&argv).map_err(std::io::Error::other)?;
        draft.commit()
    };
    let changes = shared::differences(&before, &ConfigFile::parse(&text)?.shared);
    write().map_err(|error| format!("{path}: {error}"))?;
    Ok(Update::NewLines { text, changes })
}
