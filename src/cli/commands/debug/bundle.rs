//! `holdfast debug bundle`: collects cluster state, metrics, versions, flags and log tails into one
//! archive. Anything that cannot be fetched is listed with the reason.

use std::collections::BTreeMap;
use std::fs::{OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use clap::Args;
use client::query;
use edge::files::READ_BYTES_MAX;
use flate2::Compression;
use flate2::write::GzEncoder;
use schema::mesos::{AgentState, FilePart, Quotas, Roles, Schedule};
use schema::routes;
use serde_json::{Value, json};

use super::secrets::Redactor;
use crate::cli::client::Client;
use crate::cli::commands::doctor;
use crate::cli::output::{Output, print_data, print_line};
use crate::cli::resolve::agent;
use crate::exit::{DETAIL_INDENT, Failure};
use crate::progress::Progress;

/// Maximum size of the tail taken from each log.
const LOG_BYTES_MAX: u64 = 4 << 20;

/// The folder in the archive.
const FOLDER: &str = "holdfast-bundle";

/// Endpoints fetched from each master and agent, with their file names.
const PROCESS_FILES: [(&str, &str); 4] = [
    ("/version", "version.json"),
    ("/flags", "flags.json"),
    ("/metrics", "metrics.txt"),
    ("/metrics/snapshot", "metrics.json"),
];

/// Collect cluster state, metrics, versions, flags and logs into an archive, with secrets redacted
#[derive(Debug, Args)]
pub(crate) struct Bundle {
    /// Output file (.tar.gz), readable only by its owner
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// Also collect from this agent (id, id suffix or hostname); may be repeated
    #[arg(long)]
    agent: Vec<String>,
}

/// Runs the command.
pub(super) async fn run(
    client: &mut Client,
    output: Output,
    bundle: &Bundle,
) -> Result<(), Failure> {
    let failed = |error: io::Error| Failure::Refused(format!("{}: {error}", bundle.out.display()));
    // Open the output first, to fail early if it is not writable.
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    let mut out = options.open(&bundle.out).map_err(failed)?;
    // An existing file may have been world-readable.
    out.set_permissions(Permissions::from_mode(0o600)).map_err(failed)?;

    let mut collector = Collector::new(client);
    let masters = collector.cluster(client).await;
    for address in &masters {
        let folder = format!("masters/{}", address.replace(':', "-"));
        let endpoint = (&*routes::get_server().path, "server.json");
        collector.process(client, address, &folder, endpoint, "/master/log").await;
    }
    for name in &bundle.agent {
        match locate_agent(client, name).await {
            Ok((id, address)) => {
                let (folder, endpoint) = (format!("agents/{id}"), (AgentState::PATH, "state.json"));
                collector.process(client, &address, &folder, endpoint, "/slave/log").await;
            }
            Err(failure) => {
                collector.add(format!("agents/{name}"), Err(failure.text().to_owned()));
            }
        }
    }
    let about = json!({
        "holdfast_version": env!("CARGO_PKG_VERSION"),
        "time": now(),
        "masters": masters,
        "missing": collector.missing,
    });
    collector.add("about.json".to_owned(), Ok(about.to_string().into_bytes()));
    let archive = archive(&collector.files).map_err(failed)?;
    out.write_all(&archive).and_then(|()| out.sync_all()).map_err(failed)?;
    collector.print_summary(output, bundle)
}

/// Resolves `name` to an agent's id and address.
async fn locate_agent(client: &mut Client, name: &str) -> Result<(String, String), Failure> {
    let agents = agent::all(client).await?;
    let agent = agent::find(&agents, name)?;
    Ok((agent.id.clone(), agent::address(agent).to_owned()))
}

/// Unix time.
fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// The collected files by name, and the ones that could not be fetched.
struct Collector {
    files: BTreeMap<String, String>,
    missing: BTreeMap<String, String>,
    secrets: Redactor,
    progress: Progress,
}

impl Collector {
    fn new(client: &Client) -> Self {
        let secrets = Redactor::new(client.credential());
        let progress = Progress::start("collecting");
        Self { files: BTreeMap::new(), missing: BTreeMap::new(), secrets, progress }
    }

    /// Adds a response with its secrets redacted, or records the error.
    fn add(&mut self, name: String, response: Result<Vec<u8>, String>) {
        self.progress.set_text(|| format!("collected {name}"));
        let response = match response {
            Ok(response) => response,
            Err(reason) => {
                self.missing.insert(name, self.secrets.redact_text(&reason));
                return;
            }
        };
        let text = match serde_json::from_slice(&response) {
            Ok(mut value @ (Value::Object(_) | Value::Array(_))) => {
                self.secrets.redact_json(&mut value);
                format!("{value:#}\n")
            }
            Ok(_) | Err(_) => self.secrets.redact_text(&String::from_utf8_lossy(&response)),
        };
        self.files.insert(name, text);
    }

    /// Collects the cluster-wide files and returns the masters' addresses.
    async fn cluster(&mut self, client: &mut Client) -> Vec<String> {
        let examined = doctor::examine(client).await;
        let (masters, report) = match examined {
            Ok((masters, report)) => (masters, Ok(report.to_string().into_bytes())),
            Err(failure) => (client.masters().to_vec(), Err(failure.text().to_owned())),
        };
        self.add("doctor.json".to_owned(), report);
        let mut no_leader: Option<String> = None;
        for (path, name) in [
            (&*routes::list_servers().path, "members.json"),
            (&*routes::list_agents().path, "agents.json"),
            (&*routes::list_operations().path, "operations.json"),
            (&*routes::list_reservations().path, "reservations.json"),
            (&*routes::list_volumes().path, "volumes.json"),
            (&*routes::list_audit_records().query([("limit", "1000")]).path, "audit.json"),
            (Roles::PATH, "roles.json"),
            (Quotas::PATH, "quota.json"),
            (Schedule::PATH, "maintenance.json"),
            ("/state-summary", "summary.json"),
        ] {
            let name = format!("cluster/{name}");
            if let Some(reason) = &no_leader {
                // Do not wait for a leader again.
                self.add(name, Err(reason.clone()));
                continue;
            }
            let response = client.download(path, &self.progress).await;
            if let Err(Failure::NoLeader(reason)) = &response {
                no_leader = Some(reason.clone());
            }
            self.add(name, response.map_err(|failure| failure.text().to_owned()));
        }
        masters
    }

    /// Collects from one master or agent. `endpoint` is specific to its kind.
    async fn process(
        &mut self,
        client: &Client,
        address: &str,
        folder: &str,
        endpoint: (&str, &str),
        log: &str,
    ) {
        for (path, name) in [endpoint].into_iter().chain(PROCESS_FILES) {
            let response = client.read_at(address, path).await;
            self.add(format!("{folder}/{name}"), response);
        }
        self.add(format!("{folder}/log.txt"), log_tail(client, address, log).await);
    }

    fn print_summary(&self, output: Output, bundle: &Bundle) -> Result<(), Failure> {
        let (out, count) = (bundle.out.display().to_string(), self.files.len());
        if output.is_data() {
            let summary = json!({"file": out, "files": count, "missing": self.missing});
            return print_data(output, &summary);
        }
        print_line(&format!("{out}: {count} files; review them before sharing"))?;
        for (name, reason) in &self.missing {
            let reason = reason.lines().next().unwrap_or_default();
            print_line(&format!("{DETAIL_INDENT}missing: {name}: {reason}"))?;
        }
        Ok(())
    }
}

/// Fetches the tail of a master's or agent's log.
async fn log_tail(client: &Client, address: &str, log: &str) -> Result<Vec<u8>, String> {
    // Without an offset, the response gives the file size in `offset`.
    let size = client.get_at::<FilePart>(address, &query(FilePart::PATH, [("path", log)])).await;
    let size = size.map_err(|error| format!("cannot read its --external-log-file: {error}"))?;
    let size = size.offset;
    let begin = size.saturating_sub(LOG_BYTES_MAX);
    let (mut text, mut offset) = (String::new(), begin);
    while offset < size {
        let (at, length) = (offset.to_string(), READ_BYTES_MAX.min(size - offset).to_string());
        let params = [("path", log), ("offset", at.as_str()), ("length", length.as_str())];
        let part = client.get_at::<FilePart>(address, &query(FilePart::PATH, params)).await?;
        text.push_str(&part.data);
        offset += READ_BYTES_MAX;
    }
    // Drop the partial first line.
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
