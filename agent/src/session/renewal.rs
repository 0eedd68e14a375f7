//! Renews the certificate of an agent, and fetches its shared settings. Neither needs a
//! session, because an agent whose certificate has expired or is not valid yet cannot open one.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use client::schema::{AgentSettings, CertificateChain, RenewCertificate, routes};
use futures::future::select_ok;
use proto::holdfast::agent::principal_service_client::PrincipalServiceClient;
use proto::holdfast::agent::{TrustReport, TrustUpdate};
use tls::Tls;
use tls::join::{Authorities, Issued, SigningRequest};
use tokio::sync::watch;
use tracing::{debug, info, warn};

use super::MasterClient;
use crate::config::Flags;
use crate::driver::Handle;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The longest pause after an attempt. It also limits an agent whose clock is far off.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The longest delay of a start while no leader answers.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// The masters that the agent has learned, beside its certificate. The settings are fetched before
/// the checkpoint is open, and all masters of `--master` may have been replaced.
const MASTERS_FILE: &str = "known-masters";

static WRITING: parking_lot::Mutex<()> = parking_lot::Mutex::new(());

/// Runs until the process exits. It does nothing while the certificate is not from Holdfast.
pub(crate) async fn run(tls: Tls, masters: MasterClient, driver: watch::Receiver<Option<Handle>>) {
    let (mut last_failure, mut saved) = (None, Vec::new());
    loop {
        let issued = tls.issued();
        let learned = driver.borrow().as_ref().map(Handle::masters).unwrap_or_default();
        if issued.is_some() && learned != saved {
            if let Err(reason) = save_masters(&tls, &learned).await {
                warn!(reason, "cannot save the masters' addresses");
            }
            saved.clone_from(&learned);
        }
        if let Some(issued) = issued.filter(|it| it.leaf.is_due(SystemTime::now())) {
            let failure = Box::pin(renew(&tls, &masters, &learned)).await.err();
            match &failure {
                None => info!("renewed the certificate"),
                Some(_) if failure == last_failure => {}
                Some(reason) => warn!(reason, "cannot renew the certificate; retrying"),
            }
            last_failure = failure;
            tokio::time::sleep((issued.grant.lifetime / 30).min(PAUSE_MAX)).await;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

async fn save_masters(tls: &Tls, masters: &[String]) -> Result<(), String> {
    let certificate = tls.files().cert.as_ref().ok_or("no certificate is set")?;
    let (path, masters) = (certificate.with_file_name(MASTERS_FILE), masters.to_vec());
    off_thread(move || write_masters(&path, &masters)).await
}

/// Keeps the file if no master is known, which is the case while the agent stops.
fn write_masters(path: &Path, masters: &[String]) -> Result<(), String> {
    if masters.is_empty() {
        return Ok(());
    }
    let written = durable::write(path, masters.join("\n") + "\n", 0o600);
    written.map_err(|error| format!("{}: {error}", path.display()))
}

/// Returns the agents' shared settings, unless this agent's certificate is not from Holdfast.
///
/// # Errors
/// Fails if no leader answers in time, or if it refuses the agent.
pub async fn fetch_shared_settings(flags: &Flags) -> Result<Option<AgentSettings>, String> {
    let joined = flags.connection().filter(|(_, own)| own.tls.issued().is_some());
    let Some((configured, own)) = joined else { return Ok(None) };
    let (path, body, anonymous) = prove_key(&own.tls).await?;
    let known = off_thread(move || read(&path.with_file_name(MASTERS_FILE))).await;
    let mut masters: Vec<String> = known.unwrap_or_default().lines().map(str::to_owned).collect();
    masters.extend(configured.iter().map(ToString::to_string));
    // Such an agent gets the flags of `init` with its files, and may start before any master.
    let is_from_init = own.tls.issued().is_some_and(|it| it.is_from_init);
    let client = MasterClient::default().with_tls(anonymous);
    let sent = Box::pin(async {
        if is_from_init && !masters.is_empty() {
            let any = select_ok(masters.iter().map(|it| Box::pin(tls::connect::tcp(it))));
            any.await.map_err(|error| format!("no master is reachable: {error}"))?;
        }
        client.send(&masters, routes::get_agent_settings(&body).into()).await
    });
    let response = tokio::time::timeout(FETCH_TIMEOUT, sent).await;
    let response =
        response.map_err(|_| format!("no leader answered within {FETCH_TIMEOUT:?}"))??;
    match response.status.as_u16() {
        200 => serde_json::from_slice::<AgentSettings>(&response.body)
            .map(|mut settings| {
                settings.toml.take_if(|_| is_from_init);
                Some(settings)
            })
            .map_err(|error| error.to_string()),
        401 | 404 | 405 => Err("a master runs an earlier release".to_owned()),
        _ => Err(response.message()),
    }
}

/// Returns the certificate's path, a request signed with its key, and the TLS settings to send it.
async fn prove_key(tls: &Tls) -> Result<(PathBuf, RenewCertificate, Tls), String> {
    let files = tls.files().clone();
    let (path, key) = files.cert.clone().zip(files.key.clone()).ok_or("no certificate is set")?;
    off_thread(move || {
        let certificate = read(&path)?;
        let issued = Issued::from_pem(&certificate).ok_or("the certificate was replaced")?;
        let signing_request = SigningRequest::create(&read(&key)?, &issued.grant.token_id)?;
        // The handshake would fail if it presented an expired certificate.
        let anonymous = Authorities::of(&files).ok_or("--tls-ca is unusable")?.client()?;
        Ok((path, RenewCertificate { certificate, signing_request }, anonymous))
    })
    .await
}

/// Applies each step of a rotation of the authorities, on the connection of a session.
pub(super) async fn follow_rotation(masters: MasterClient, driver: Handle) {
    let Some((tls, link)) = masters.tls().zip(driver.link()) else { return };
    let mut last_failure = None;
    loop {
        let trust = tls.trust();
        let report =
            TrustReport { authorities: trust.authorities.clone(), issuer: trust.issuer.clone() };
        let mut request = tonic::Request::new(report);
        link.add_token(&mut request);
        let mut client = PrincipalServiceClient::new(link.channel.clone());
        // The leader must not rely on a report after the files have changed.
        let changed = async {
            while tls.trust() == trust {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        };
        // A certificate from a conversion may arrive during the session.
        if tls.issued().is_some() {
            let response = tokio::select! {
                response = client.await_rotation(request) => response,
                () = changed => continue,
            };
            match response {
                Ok(update) => {
                    let learned = driver.masters();
                    let applied = Box::pin(apply(tls, &masters, &learned, update.into_inner()));
                    let failure = applied.await.err();
                    if let Some(reason) = failure.as_ref().filter(|_| failure != last_failure) {
                        warn!(reason, "cannot follow the rotation of the authorities; retrying");
                    }
                    last_failure = failure;
                }
                Err(status) if status.code() == tonic::Code::Unimplemented => return,
                Err(status) => debug!(%status, "cannot report the authorities to the leader"),
            }
        }
        if tls.trust() == trust {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

async fn apply(
    tls: &Tls,
    masters: &MasterClient,
    learned: &[String],
    update: TrustUpdate,
) -> Result<(), String> {
    let (own, authorities) = (tls.clone(), Authorities::parse(&update.authorities)?);
    if authorities.pin() != tls.trust().authorities {
        let path = tls.files().ca.clone().ok_or("--tls-ca is not set")?;
        off_thread(move || replace(&own, &path, &authorities.pem())).await?;
        info!("updated the trusted certificate authorities");
    }
    if update.needs_certificate {
        renew(tls, masters, learned).await?;
    }
    Ok(())
}

/// Replaces one of the TLS files, and loads it at once.
fn replace(tls: &Tls, path: &Path, pem: &str) -> Result<(), String> {
    let mode = path.metadata().map_or(0o600, |it| it.permissions().mode() & 0o777);
    // A rotation and a regular renewal would otherwise share the temporary file.
    let _guard = WRITING.lock();
    durable::write(path, pem, mode).map_err(|error| format!("{}: {error}", path.display()))?;
    tls.reload().map_err(|error| error.to_string())
}

async fn renew(tls: &Tls, masters: &MasterClient, learned: &[String]) -> Result<(), String> {
    let (path, body, anonymous) = prove_key(tls).await?;
    // A renewal is safe to repeat, so a slow or hung master does not end the attempt.
    let request = client::Request::from(routes::renew_certificate(&body));
    let request = request.read_only().may_take(FETCH_TIMEOUT);
    let response = masters.clone().with_tls(anonymous).send(learned, request).await?;
    let renewed: CertificateChain =
        serde_json::from_slice(&response.body).map_err(|_| response.message())?;
    let tls = tls.clone();
    off_thread(move || {
        // `holdfast join` may have written the certificate of a newer token meanwhile.
        if read(&path)? != body.certificate {
            return Ok(());
        }
        replace(&tls, &path, &renewed.pem)
    })
    .await
}

async fn off_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}

fn read(path: &Path) -> Result<String, String> {
    edge::input::read_file(path).map_err(|error| format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_keeps_the_known_masters() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(MASTERS_FILE);
        write_masters(&path, &["a:1".to_owned(), "b:1".to_owned()]).unwrap();
        write_masters(&path, &[]).unwrap();
        assert_eq!(read(&path).unwrap(), "a:1\nb:1\n");
    }
}
