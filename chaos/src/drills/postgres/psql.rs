//! Talks to PostgreSQL through its own client, `psql`.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, ensure};
use client::Client;
use client::schema::InstanceStatus;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;
use tokio::time::timeout;

use super::names;
use crate::client::wait;
use crate::drills::fixture::DEADLINE;

/// Pause before the writer connects again.
const RECONNECT_DELAY: Duration = Duration::from_millis(50);
/// Pause between rows. It bounds the table and the ledger to 500 rows for each second of a drill.
const ROW_INTERVAL: Duration = Duration::from_millis(2);

/// The writer's record.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The highest id that was sent. No id is sent twice.
    pub(super) sent: u64,
    /// The ids whose commit the server has acknowledged.
    pub(super) committed: Vec<u64>,
    /// The Unix time of each of these acknowledgements.
    pub(super) committed_at: Vec<f64>,
    /// Whether a server has answered without having the table.
    pub(super) saw_empty_database: bool,
    /// The reason that the last connection ended.
    pub(super) last_error: String,
}

/// The programs, and the password of one database.
#[derive(Debug, Clone)]
pub(super) struct Psql {
    pub(super) folder: PathBuf,
    pub(super) password: String,
    /// The DNS servers and the port, if the writer connects by name.
    pub(super) by_name: Option<(Vec<SocketAddr>, u16)>,
}

impl Psql {
    /// Looks for a server with its client where Debian and Ubuntu install them.
    pub(super) fn find() -> Option<Self> {
        let versions = fs::read_dir("/usr/lib/postgresql").ok()?.flatten();
        let folders = versions.map(|version| version.path().join("bin"));
        let folder = folders.filter(|folder| folder.join("postgres").exists()).max()?;
        let password = format!("p{:032x}", rand::random::<u128>());
        Some(Self { folder, password, by_name: None })
    }

    fn address(&self, instance: &InstanceStatus) -> anyhow::Result<SocketAddr> {
        let port = instance.ports.get("main").context("the instance has no port")?;
        let host = self.by_name.as_ref().and(instance.host.as_deref()).unwrap_or("127.0.0.1");
        Ok(SocketAddr::new(host.parse()?, u16::try_from(*port)?))
    }

    fn program(&self, name: &str, server: SocketAddr) -> Command {
        let mut command = Command::new(self.folder.join(name));
        command.env_clear().env("PGPASSWORD", &self.password).env("PGCONNECT_TIMEOUT", "10");
        command.arg(format!("--host={}", server.ip())).arg(format!("--port={}", server.port()));
        command.arg("--username=postgres").kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Builds a client that exits at the first error.
    fn command(&self, server: SocketAddr) -> Command {
        let mut command = self.program("psql", server);
        command.args(["--no-psqlrc", "--quiet", "--no-align", "--tuples-only"]);
        command.arg("--set=ON_ERROR_STOP=1");
        command
    }

    /// Runs `pg_amcheck` on all tables and indexes. Returns its output if it fails.
    pub(super) async fn amcheck(
        &self,
        instance: &InstanceStatus,
    ) -> anyhow::Result<Option<String>> {
        let mut command = self.program("pg_amcheck", self.address(instance)?);
        command.args(["--install-missing", "--heapallindexed", "postgres"]);
        let output = timeout(DEADLINE, command.output()).await.context("pg_amcheck")??;
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        Ok((!output.status.success()).then(|| format!("pg_amcheck: {text}")))
    }

    /// Runs one statement, and returns its rows as lines.
    pub(super) async fn query(
        &self,
        instance: &InstanceStatus,
        sql: &str,
    ) -> anyhow::Result<String> {
        let output = self.command(self.address(instance)?).arg("--command").arg(sql).output();
        let output = timeout(DEADLINE, output).await.with_context(|| sql.to_owned())??;
        ensure!(output.status.success(), "{sql}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Writes rows until it is aborted, following the instance to its current port.
    pub(super) async fn write_rows(self, api: Client, name: String, ledger: Arc<Mutex<Ledger>>) {
        loop {
            let ended = self.session(&api, &name, &ledger).await;
            let error = ended.unwrap_or_else(|error| format!("{error:#}"));
            ledger.lock().saw_empty_database |= error.contains("\"drill\" does not exist");
            ledger.lock().last_error = error;
            wait::sleep(RECONNECT_DELAY).await;
        }
    }

    /// Writes rows, each in its own transaction, until the connection ends. Returns psql's message.
    async fn session(
        &self,
        api: &Client,
        name: &str,
        ledger: &Mutex<Ledger>,
    ) -> anyhow::Result<String> {
        let server = if let Some((servers, port)) = &self.by_name {
            let host = names::resolve(servers, &format!("{name}-0.{name}.holdfast.")).await?;
            SocketAddr::new(host, *port)
        } else {
            let service = api.service(name).await?.context("the service does not exist")?;
            self.address(service.instances.first().context("the service has no instance")?)?
        };
        let mut child = self.command(server).spawn()?;
        let mut input = child.stdin.take().context("psql has no input")?;
        let mut output = BufReader::new(child.stdout.take().context("psql has no output")?).lines();
        loop {
            let id = ledger.lock().sent + 1;
            ledger.lock().sent = id;
            // psql reaches the `\echo` only after the server has acknowledged the commit.
            let script = format!("INSERT INTO drill VALUES ({id});\n\\echo {id}\n");
            if input.write_all(script.as_bytes()).await.is_err() {
                break;
            }
            let Some(line) = timeout(DEADLINE, output.next_line()).await?? else { break };
            ensure!(line == id.to_string(), "psql printed '{line}' instead of {id}");
            ledger.lock().committed.push(id);
            ledger.lock().committed_at.push(UNIX_EPOCH.elapsed()?.as_secs_f64());
            wait::sleep(ROW_INTERVAL).await;
        }
        Ok(String::from_utf8_lossy(&child.wait_with_output().await?.stderr).into_owned())
    }
}
