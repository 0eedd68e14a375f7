//! `holdfast volume export` and `import`: stream a tar archive from or to a volume's agent.

use std::fs::{self, File, OpenOptions};
use std::io::{self, IsTerminal as _, Read, Write};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use client::query;
use durable::Draft;
use reqwest::{Method, RequestBuilder, Response};
use schema::mesos::Raw;
use schema::{ImportSummary, Volume, VolumeAccess, VolumeName, routes};
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use super::compression::Filter;
use crate::cli::client::Client;
use crate::cli::client::agent::{AgentClient, streamed_body};
use crate::cli::output::{Output, human, print_data, print_line, print_result, print_warnings};
use crate::cli::resolve::volume::VolumeSelector;
use crate::exit::Failure;
use crate::progress::Progress;

/// The size of the pieces in which an archive is uploaded.
const CHUNK_BYTES: usize = 256 << 10;
/// The width of the progress bar in characters.
const BAR_WIDTH: u64 = 20;
/// The interval at which the progress of an upload is updated.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Flags of `volume export`.
#[derive(Debug, Args)]
pub(crate) struct Export {
    #[command(flatten)]
    which: VolumeSelector,
    /// Tar file to write, compressed if named like .tar.gz or .tar.zst, or - for standard output
    #[arg(short, long, value_name = "FILE")]
    file: PathBuf,
    /// Pause the tasks that use the volume while it is captured, for a crash-consistent copy
    #[arg(long)]
    freeze: bool,
    /// Freeze an instance although its service's disruption budget is used up
    #[arg(long, requires = "freeze")]
    force: bool,
}

/// Flags of `volume import`.
#[derive(Debug, Args)]
pub(crate) struct Import {
    #[command(flatten)]
    which: VolumeSelector,
    /// Tar file to read, which may be compressed, or - for standard input
    #[arg(short, long, value_name = "FILE")]
    file: PathBuf,
    /// Accept symbolic links that point outside the volume; the import never follows them
    #[arg(long)]
    allow_external_links: bool,
}

impl Export {
    pub(super) async fn run(self, client: &mut Client, output: Output) -> Result<(), Failure> {
        let volume = self.which.find(client).await?;
        let mut destination = Destination::create(&self.file)?;
        let has_temporary_file = destination.draft.is_some();
        let mut filter = Filter::compress(&self.file, &destination.file)
            .map_err(|error| Failure::Usage(format!("{}: {error}", self.file.display())))?;
        let out: &mut (dyn Write + Send) = match &mut filter {
            Some(filter) => filter,
            None => &mut destination.file,
        };
        let (mut bytes, pause_ms) = tokio::select! {
            done = self.download(client, &volume, out) => done?,
            Ok(()) = interrupted(), if has_temporary_file => {
                return Err(Failure::Refused("interrupted; the export is incomplete".to_owned()));
            }
        };
        if let Some(filter) = &mut filter {
            filter.finish().map_err(|error| self.write_failure(&error))?;
            bytes = size_of_file(&destination.file).unwrap_or(bytes);
        }
        destination.commit().map_err(|error| self.write_failure(&error))?;
        if is_standard_stream(&self.file) {
            return Ok(());
        }
        let (size, file) = (human::size(bytes), self.file.to_string_lossy());
        let pause =
            pause_ms.map(|it| format!("; its tasks paused for {it} ms")).unwrap_or_default();
        let line = format!("exported volume {} to {file} ({size}){pause}", volume.id);
        let mut result = json!({"id": volume.id, "file": file, "bytes": bytes});
        if let Some(pause_ms) = pause_ms {
            result["pause_ms"] = json!(pause_ms);
        }
        print_result(output, &result, &line)
    }

    /// Returns the size of the archive, and the pause in milliseconds if there was a capture.
    async fn download(
        &self,
        client: &mut Client,
        volume: &Volume,
        file: &mut (dyn Write + Send),
    ) -> Result<(u64, Option<u64>), Failure> {
        let (agent, request) = begin(
            client,
            &name_of(volume),
            VolumeAccess::Export,
            ("freeze", self.freeze),
            self.force,
        )
        .await?;
        let mut meter = Meter::start(format!("exporting {}", volume.id), None);
        let response = request.send().await.map_err(|error| agent.failure(&error))?;
        let mut response = check(&agent, response).await?;
        let number = |name: &str| response.headers().get(name)?.to_str().ok()?.parse::<u64>().ok();
        let pause_ms = number("holdfast-pause-ms");
        meter.total = number("holdfast-estimated-bytes");
        if response.headers().contains_key("holdfast-frozen") {
            print_warnings(&[format!(
                "the tasks of volume {} pause for the whole export, because agent {} could not \
                 capture it; check its free space and its log",
                volume.id, volume.agent_id
            )]);
        }
        let broken_off = |_| {
            let agent_id = &volume.agent_id;
            Failure::Refused(format!("the export broke off; see the log of agent {agent_id}"))
        };
        let mut bytes = 0;
        while let Some(chunk) = response.chunk().await.map_err(broken_off)? {
            file.write_all(&chunk).map_err(|error| self.write_failure(&error))?;
            bytes += chunk.len() as u64;
            meter.show(bytes);
        }
        Ok((bytes, pause_ms))
    }

    fn write_failure(&self, error: &io::Error) -> Failure {
        Failure::Refused(format!("cannot write {}: {error}", self.file.display()))
    }
}

impl Import {
    pub(super) async fn run(self, client: &mut Client, output: Output) -> Result<(), Failure> {
        let archive = Archive::open(&self.file)?;
        let volume = self.which.find(client).await?;
        let summary = archive.import(client, &name_of(&volume), self.allow_external_links).await?;
        print_summary(output, &volume, summary)
    }
}

/// An open export.
pub(crate) struct Archive {
    path: PathBuf,
    file: File,
    filter: Option<Filter>,
}

impl Archive {
    pub(crate) fn open(path: &Path) -> Result<Self, Failure> {
        let unreadable = |error| Failure::Usage(format!("cannot read {}: {error}", path.display()));
        let file = Self::open_file(path).map_err(unreadable)?;
        let filter = Filter::decompress(&file).map_err(unreadable)?;
        Ok(Self { path: path.to_owned(), file, filter })
    }

    /// Streams it into an empty volume.
    pub(crate) async fn import(
        self,
        client: &mut Client,
        volume: &VolumeName,
        allows_external_links: bool,
    ) -> Result<Raw<ImportSummary>, Failure> {
        let Self { path, file, filter } = self;
        let unreadable = |error| format!("cannot read {}: {error}", path.display());
        let size = size_of_file(&file).filter(|_| filter.is_none());
        let option = ("allow_external_links", allows_external_links);
        let (agent, request) = begin(client, volume, VolumeAccess::Import, option, false).await?;
        let ((chunks, body), sent) = (streamed_body(), Arc::<AtomicU64>::default());
        // A blocking task of the runtime would delay the exit while standard input is idle.
        let counter = Arc::clone(&sent);
        let reader = std::thread::spawn(move || match filter {
            Some(filter) => upload(filter, &chunks, &counter),
            None => upload(file, &chunks, &counter),
        });
        let meter = Meter::start(format!("importing {}", volume.id), size);
        let mut sending = std::pin::pin!(request.body(body).send());
        let response = loop {
            match tokio::time::timeout(PROGRESS_INTERVAL, &mut sending).await {
                Ok(response) => break response,
                Err(_) => meter.show(sent.load(Ordering::Relaxed)),
            }
        };
        drop(meter);
        let response = match response {
            Ok(response) => check(&agent, response).await?,
            Err(error) if error.is_connect() => return Err(agent.failure(&error)),
            Err(error) => {
                let read = reader.is_finished().then(|| reader.join().ok()).flatten();
                return Err(match read {
                    Some(Err(error)) => Failure::Refused(unreadable(error)),
                    Some(Ok(())) | None => lost(&agent.failure(&error)),
                });
            }
        };
        response.json().await.map_err(|error| lost(&agent.failure(&error)))
    }

    fn open_file(path: &Path) -> io::Result<File> {
        let file = if is_standard_stream(path) {
            File::from(io::stdin().as_fd().try_clone_to_owned()?)
        } else {
            File::open(path)?
        };
        if file.is_terminal() || file.metadata()?.is_dir() {
            return Err(io::Error::other("expected a tar archive, not a terminal or directory"));
        }
        Ok(file)
    }
}

fn name_of(Volume { agent_id, role, id, .. }: &Volume) -> VolumeName {
    VolumeName { agent_id: agent_id.clone(), role: role.clone(), id: id.clone() }
}

/// Gets a ticket from the leader, and returns the request for the volume's agent.
async fn begin(
    client: &mut Client,
    volume: &VolumeName,
    access: VolumeAccess,
    (option, is_set): (&str, bool),
    force: bool,
) -> Result<(AgentClient, RequestBuilder), Failure> {
    let agent = client.agent(&volume.agent_id).await?;
    let name = [("role", volume.role.as_str()), ("id", volume.id.as_str())];
    let target = [("agent_id", volume.agent_id.as_str()), ("access", access.as_str())];
    let issue = routes::issue_volume_ticket().query(name).query(target).flag("force", force);
    let issued = client.get(issue).await?;
    let path = query(&format!("/api/v1/volumes/{access}?{option}={is_set}"), name);
    let request = agent.request(Method::POST, &path);
    Ok((agent, request.header("holdfast-ticket", &issued.ticket)))
}

/// Maps an error status to a failure. Its outcome is always known: nothing has changed.
async fn check(agent: &AgentClient, response: Response) -> Result<Response, Failure> {
    agent.check(response).await.map_err(|failure| match failure {
        Failure::Unknown(text) => Failure::Refused(text),
        other => other,
    })
}

fn lost(failure: &Failure) -> Failure {
    let (Failure::Refused(reason) | Failure::Unknown(reason)) = failure else {
        return Failure::Unknown("the outcome is unknown".to_owned());
    };
    Failure::Unknown(format!(
        "the outcome is unknown: {reason}; the volume has either all of the data or none, so \
         repeat the import, which is refused if the volume is not empty"
    ))
}

/// Sends a file until it ends or the request is over.
fn upload(
    mut file: impl Read,
    chunks: &mpsc::Sender<io::Result<Bytes>>,
    sent: &AtomicU64,
) -> io::Result<()> {
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let length = match file.read(&mut buffer) {
            Ok(length) => length,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => {
                drop(chunks.blocking_send(Err(error.kind().into())));
                return Err(error);
            }
        };
        let chunk = Bytes::copy_from_slice(&buffer[..length]);
        if length == 0 || chunks.blocking_send(Ok(chunk)).is_err() {
            return Ok(());
        }
        sent.fetch_add(length as u64, Ordering::Relaxed);
    }
}

fn print_summary(
    output: Output,
    volume: &Volume,
    mut summary: Raw<ImportSummary>,
) -> Result<(), Failure> {
    if output.is_data() {
        summary.json["id"] = json!(volume.id);
        return print_data(output, &summary.json);
    }
    let ImportSummary { entries, bytes, unowned, skipped_attributes: skipped } = summary.value;
    let size = human::size(bytes);
    print_line(&format!("imported {entries} entries ({size}) into volume {}", volume.id))?;
    if skipped > 0 {
        print_line(&format!("left out {skipped} attributes of macOS or BSD that Linux lacks"))?;
    }
    if unowned > 0 {
        print_line(&format!(
            "{unowned} entries now belong to the agent's user, which is not root"
        ))?;
    }
    Ok(())
}

fn size_of_file(file: &File) -> Option<u64> {
    file.metadata().ok().filter(fs::Metadata::is_file).map(|found| found.len())
}

fn is_standard_stream(path: &Path) -> bool {
    path == Path::new("-")
}

pub(crate) async fn interrupted() -> io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        _ = terminate.recv() => Ok(()),
        interrupted = tokio::signal::ctrl_c() => interrupted,
    }
}

/// The output of an export. A regular file is replaced only by a complete, durable archive.
struct Destination {
    file: File,
    draft: Option<Draft>,
}

impl Destination {
    fn create(path: &Path) -> Result<Self, Failure> {
        let opened = Self::open(path);
        let opened = opened.map_err(|it| Failure::Usage(format!("{}: {it}", path.display())))?;
        if opened.file.is_terminal() {
            let text = "an archive is not written to a terminal; redirect it, or name a file";
            return Err(Failure::Usage(text.to_owned()));
        }
        Ok(opened)
    }

    fn open(path: &Path) -> io::Result<Self> {
        if is_standard_stream(path) {
            return Ok(Self {
                file: io::stdout().as_fd().try_clone_to_owned()?.into(),
                draft: None,
            });
        }
        if fs::metadata(path).is_ok_and(|found| !found.is_file()) {
            return Ok(Self { file: OpenOptions::new().write(true).open(path)?, draft: None });
        }
        let path = fs::canonicalize(path).or_else(|_| std::path::absolute(path))?;
        let draft = Draft::create_concurrent(path, 0o600)?;
        Ok(Self { file: draft.file().try_clone()?, draft: Some(draft) })
    }

    fn commit(self) -> io::Result<()> {
        self.draft.map_or(Ok(()), Draft::commit)
    }
}

/// A progress bar with the amount and the rate of a transfer.
struct Meter {
    progress: Progress,
    label: String,
    total: Option<u64>,
    started: Instant,
}

impl Meter {
    fn start(label: String, total: Option<u64>) -> Self {
        Self { progress: Progress::start(&label), label, total, started: Instant::now() }
    }

    fn show(&self, bytes: u64) {
        let elapsed = self.started.elapsed();
        self.progress.set_text(|| format!("{} {}", self.label, bar(bytes, self.total, elapsed)));
    }
}

pub(crate) fn bar(bytes: u64, total: Option<u64>, elapsed: Duration) -> String {
    let millis = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX).max(1);
    let (done, rate) = (human::size(bytes), human::size(bytes.saturating_mul(1000) / millis));
    let Some(total) = total.map(|total| total.max(bytes).max(1)) else {
        return format!("{done}, {rate}/s");
    };
    let filled = bytes.saturating_mul(BAR_WIDTH) / total;
    let cells: String = (0..BAR_WIDTH).map(|cell| if cell < filled { '#' } else { '-' }).collect();
    format!("[{cells}] {done} of {}, {rate}/s", human::size(total))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bar_shows_the_share_and_never_overflows() {
        let bar = |total| bar(2 << 20, total, Duration::from_secs(2));
        assert_eq!(bar(Some(8 << 20)), "[#####---------------] 2 MiB of 8 MiB, 1 MiB/s");
        assert_eq!(bar(Some(0)), "[####################] 2 MiB of 2 MiB, 1 MiB/s");
        assert_eq!(bar(None), "2 MiB, 1 MiB/s");
    }
}
