//! `holdfast debug bundle`: what somebody needs who helps from afar, in one archive: how the
//! cluster and each master stand, metrics, versions, flags, and the end of each log. What cannot be
//! had is named in it, with the reason. Next: `secrets.rs`.

use std::collections::BTreeMap;
use std::fs::{OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use clap::Args;
use edge::files::READ_BYTES_MAX;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};

use super::secrets::Secrets;
use crate::cli::client::Client;
use crate::cli::client::call::query;
use crate::cli::commands::{agent, doctor};
use crate::cli::output::{Output, print_data, print_line};
use crate::exit::{DETAIL, Failure};
use crate::progress::Progress;

/// How much of a log is taken: its end.
const LOG_BYTES_MAX: u64 = 4 << 20;

/// The folder in the archive.
const FOLDER: &str = "holdfast-bundle";

/// What the leader is asked, and how the answers are called.
const OF_CLUSTER: [(&str, &str); 10] = [
    ("/api/v1/servers", "members.json"),
    ("/api/v1/agents", "agents.json"),
    ("/api/v1/operations", "operations.json"),
    ("/api/v1/reservations", "reservations.json"),
    ("/api/v1/volumes", "volumes.json"),
    ("/api/v1/audit?limit=1000", "audit.json"),
    ("/roles", "roles.json"),
    ("/quota", "quota.json"),
    ("/maintenance/schedule", "maintenance.json"),
    ("/state-summary", "summary.json"),
];

/// What each master and agent is asked beside its log.
const OF_EACH: [(&str, &str); 4] = [
    ("/version", "version.json"),
    ("/flags", "flags.json"),
    ("/metrics", "metrics.txt"),
    ("/metrics/snapshot", "metrics.json"),
];

/// Write what support needs into one archive, without secrets: how the cluster and each master
/// stand, metrics, versions, flags, logs
#[derive(Debug, Args)]
pub(crate) struct Bundle {
    /// The archive (.tar.gz); only its owner can read it
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// Ask this agent, too: its id, the end of it, or its host name; may be repeated
    #[arg(long)]
    agent: Vec<String>,
}

/// Runs it.
pub(super) async fn run(
    client: &mut Client,
    output: Output,
    bundle: &Bundle,
) -> Result<(), Failure> {
    let failed = |error: io::Error| Failure::Refused(format!("{}: {error}", bundle.out.display()));
    // A place that cannot be written to is found out at once.
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    let mut out = options.open(&bundle.out).map_err(failed)?;
    // It may have been there for everybody.
    out.set_permissions(Permissions::from_mode(0o600)).map_err(failed)?;

    let mut gathered = Gathered::new(client);
    let masters = gathered.cluster(client).await;
    for address in &masters {
        let folder = format!("masters/{}", address.replace(':', "-"));
        let own = ("/api/v1/server", "server.json");
        gathered.process(client, address, &folder, own, "/master/log").await;
    }
    for name in &bundle.agent {
        match place(client, name).await {
            Ok((id, address)) => {
                let (folder, own) = (format!("agents/{id}"), ("/state", "state.json"));
                gathered.process(client, &address, &folder, own, "/slave/log").await;
            }
            Err(failure) => {
                gathered.add(format!("agents/{name}"), Err(failure.text().to_owned()));
            }
        }
    }
    let about = json!({
        "holdfast_version": env!("CARGO_PKG_VERSION"),
        "time": now(),
        "masters": masters,
        "missing": gathered.missing,
    });
    gathered.add("about.json".to_owned(), Ok(about.to_string().into_bytes()));
    let archive = archive(&gathered.files).map_err(failed)?;
    out.write_all(&archive).and_then(|()| out.sync_all()).map_err(failed)?;
    gathered.tell(output, bundle)
}

/// Id and address of the agent that `name` means.
async fn place(client: &mut Client, name: &str) -> Result<(String, String), Failure> {
    let agents = agent::all(client).await?;
    let agent = agent::find(&agents, name)?;
    Ok((agent::id(agent)?.to_owned(), agent::address(agent).to_owned()))
}

/// Unix time.
fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// What goes into the archive by its name there, and what could not be had.
struct Gathered {
    files: BTreeMap<String, String>,
    missing: BTreeMap<String, String>,
    secrets: Secrets,
    progress: Progress,
}

impl Gathered {
    fn new(client: &Client) -> Self {
        let secrets = Secrets::new(client.credential());
        let progress = Progress::begin("everybody is asked");
        Self { files: BTreeMap::new(), missing: BTreeMap::new(), secrets, progress }
    }

    /// Takes an answer in, without its secrets.
    fn add(&mut self, name: String, answer: Result<Vec<u8>, String>) {
        self.progress.say(|| format!("{name} is here"));
        let answer = match answer {
            Ok(answer) => answer,
            Err(reason) => {
                self.missing.insert(name, self.secrets.removed(&reason));
                return;
            }
        };
        let text = match serde_json::from_slice(&answer) {
            Ok(mut value @ (Value::Object(_) | Value::Array(_))) => {
                self.secrets.remove(&mut value);
                format!("{value:#}\n")
            }
            Ok(_) | Err(_) => self.secrets.removed(&String::from_utf8_lossy(&answer)),
        };
        self.files.insert(name, text);
    }

    /// Asks about the cluster as a whole. Gives the addresses of the masters.
    async fn cluster(&mut self, client: &mut Client) -> Vec<String> {
        let examined = doctor::examine(client).await;
        let (masters, report) = match examined {
            Ok((masters, report)) => (masters, Ok(report.to_string().into_bytes())),
            Err(failure) => (client.masters().to_vec(), Err(failure.text().to_owned())),
        };
        self.add("doctor.json".to_owned(), report);
        let mut no_leader: Option<String> = None;
        for (path, name) in OF_CLUSTER {
            let name = format!("cluster/{name}");
            if let Some(reason) = &no_leader {
                // It was waited for once.
                self.add(name, Err(reason.clone()));
                continue;
            }
            let answer = client.download(path, &self.progress).await;
            if let Err(Failure::NoLeader(reason)) = &answer {
                no_leader = Some(reason.clone());
            }
            self.add(name, answer.map_err(|failure| failure.text().to_owned()));
        }
        masters
    }

    /// Asks one master or agent. `own` is what only its kind has.
    async fn process(
        &mut self,
        client: &Client,
        address: &str,
        folder: &str,
        own: (&str, &str),
        log: &str,
    ) {
        for (path, name) in [own].into_iter().chain(OF_EACH) {
            let answer = client.read_at(address, path).await;
            self.add(format!("{folder}/{name}"), answer);
        }
        self.add(format!("{folder}/log.txt"), end_of_log(client, address, log).await);
    }

    fn tell(&self, output: Output, bundle: &Bundle) -> Result<(), Failure> {
        let (out, count) = (bundle.out.display().to_string(), self.files.len());
        if output.is_data() {
            let said = json!({"file": out, "files": count, "missing": self.missing});
            return print_data(output, &said);
        }
        print_line(&format!("{out}: {count} files; look through them before you give them away"))?;
        for (name, reason) in &self.missing {
            print_line(&format!("{DETAIL}missing: {name}: {reason}"))?;
        }
        Ok(())
    }
}

/// The last lines of a log that a master or an agent shows.
async fn end_of_log(client: &Client, address: &str, log: &str) -> Result<Vec<u8>, String> {
    // Without an offset only the size is told, in its place.
    let size = client.get_at(address, &query("/files/read", [("path", log)])).await?;
    let size = size["offset"].as_u64().unwrap_or_default();
    let begin = size.saturating_sub(LOG_BYTES_MAX);
    let (mut text, mut offset) = (String::new(), begin);
    while offset < size {
        let (at, length) = (offset.to_string(), READ_BYTES_MAX.min(size - offset).to_string());
        let asked = [("path", log), ("offset", at.as_str()), ("length", length.as_str())];
        let part = client.get_at(address, &query("/files/read", asked)).await?;
        text.push_str(part["data"].as_str().unwrap_or_default());
        offset += READ_BYTES_MAX;
    }
    // The first line is whole only where the log begins.
    let cut = if begin > 0 { text.find('\n').map_or(0, |end| end + 1) } else { 0 };
    Ok(text.split_off(cut).into_bytes())
}

fn archive(files: &BTreeMap<String, String>) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    for (name, text) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(now());
        archive.append_data(&mut header, format!("{FOLDER}/{name}"), text.as_bytes())?;
    }
    archive.into_inner()?.finish()
}
