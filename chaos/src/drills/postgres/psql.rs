//! Talks to PostgreSQL through its own client, `psql`.

use std::fs;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use client::Client;
use client::schema::InstanceStatus;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;
use tokio::time::timeout;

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
    /// The reason that the last connection ended.
    pub(super) last_error: String,
}

/// The program, and the password of one database.
#[derive(Debug, Clone)]
pub(super) struct Psql {
    program: PathBuf,
    pub(super) password: String,
}

impl Psql {
    /// Looks for a server with its client where Debian and Ubuntu install them.
    pub(super) fn find() -> Option<Self> {
        let versions = fs::read_dir("/usr/lib/postgresql").ok()?.flatten();
        let folders = versions.map(|version| version.path().join("bin"));
        let folder = folders.filter(|folder| folder.join("postgres").exists()).max()?;
        let password = format!("p{:032x}", rand::random::<u128>());
        Some(Self { program: folder.join("psql"), password })
    }

    /// Builds a client for an instance of a local cluster. It exits at the first error.
    fn command(&self, instance: &InstanceStatus) -> anyhow::Result<Command> {
        let port = instance.ports.get("main").context("the instance has no port")?;
        let mut command = Command::new(&self.program);
        command.env_clear().env("PGPASSWORD", &self.password).env("PGCONNECT_TIMEOUT", "10");
        command.args(["--no-psqlrc", "--quiet", "--no-align", "--tuples-only"]);
        command.args(["--set=ON_ERROR_STOP=1", "--host=127.0.0.1", "--username=postgres"]);
        command.arg(format!("--port={port}")).kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        Ok(command)
    }

    /// Runs one statement, and returns its rows as lines.
    pub(super) async fn query(
        &self,
        instance: &InstanceStatus,
        sql: &str,
    ) -> anyhow::Result<String> {
        let output = self.command(instance)?.arg("--command").arg(sql).output();
        let output = timeout(DEADLINE, output).await.with_context(|| sql.to_owned())??;
        ensure!(output.status.success(), "{sql}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Writes rows until it is aborted, following the instance to its current port.
    pub(super) async fn write_rows(self, api: Client, name: String, ledger: Arc<Mutex<Ledger>>) {
        loop {
            let ended = self.session(&api, &name, &ledger).await;
            ledger.lock().last_error = ended.unwrap_or_else(|error| format!("{error:#}"));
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
        let service = api.service(name).await?.context("the service does not exist")?;
        let instance = service.instances.first().context("the service has no instance")?;
        let mut child = self.command(instance)?.spawn()?;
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
            wait::sleep(ROW_INTERVAL).await;
        }
        Ok(String::from_utf8_lossy(&child.wait_with_output().await?.stderr).into_owned())
    }
}
