//! Writes the files of a joining agent. One that has files from `init` or an earlier join keeps
//! its identity and its configuration.

use std::net::IpAddr;
use std::path::Path;

use client::{Error, StatusCode};
use edge::address::Address;
use schema::{JoinRequest, routes};
use tls::join::{Authorities, Issued, JoinToken, Purpose, SigningRequest, generate_key};
use toml_edit::{DocumentMut, Item, value};

use super::{
    Identity, Joined, Session, allow_for_nat, check_own_files, masters_port, pending_key, read,
    refused, send,
};
use crate::AGENT;
use crate::cli::client::error;
use crate::cli::commands::init::configs::{self, Paths};
use crate::cli::commands::init::directory::Directory;
use crate::cli::commands::init::inventory::{Host, Inventory};
use crate::exit::Failure;
use crate::flags::shared::Kind;
use crate::flags::shared_lines::update_shared_settings;

const CONFIG: &str = "agent.toml";
const KEY: &str = "agent/host-key.pem";
const CERTIFICATE: &str = "agent/host.pem";
const AUTHORITIES: &str = "agent/ca.pem";
const CREDENTIAL: &str = "agent/credential.json";

fn read_identity(session: &Session<'_>) -> Result<Identity, Failure> {
    let out = &session.flags.out;
    if read(out, AUTHORITIES, Authorities::parse)?
        .is_some_and(|it| !it.overlaps(&session.authorities))
    {
        return Err(refused(format!(
            "{} has the files of another cluster's agent; remove them, or set --out. If the agent \
             has only missed `holdfast ca rotate`, remove only {AUTHORITIES}",
            out.display()
        )));
    }
    Ok(Identity {
        key: read(out, KEY, |it| SigningRequest::of_key(it).map(|_| it.to_owned()))?,
        certificate: read(out, CERTIFICATE, |text| Ok(text.to_owned()))?,
        credential: read(out, CREDENTIAL, |it| {
            serde_json::from_str(it).map_err(|it| it.to_string())
        })?,
    })
}

/// Removes the host's certificate if it is from this token, and returns whether it was. Masters up
/// to 0.6.0 refuse a repeat that has it.
fn take_own_certificate(identity: &mut Identity, token: &JoinToken) -> bool {
    let is_own = |it: Issued| it.grant.token_id == token.id();
    identity.certificate.take_if(|it| Issued::from_pem(it).is_some_and(is_own)).is_some()
}

/// Checks the agent's half of a token for both, without using the token or writing a file.
pub(super) async fn check(session: &Session<'_>, both: &JoinToken) -> Result<(), Failure> {
    let (token, mut identity) = (both.for_agent(), read_identity(session)?);
    read(&session.flags.out, CONFIG, |text| configs::editable(Kind::Agent, text))?;
    take_own_certificate(&mut identity, &token);
    let key = session.known_key(Kind::Agent, &identity)?;
    let key = key.map_or_else(generate_key, Ok).map_err(refused)?;
    let (client, request) = session.prepare((Kind::Agent, &token), identity, &key)?;
    let request = JoinRequest { token: both.to_string(), ..request };
    match send(&client, routes::join_agent(&request).flag("dry_run", true)).await {
        // Masters up to 0.6.0 have no dry run. Any other bad request fails for the master too.
        Err(Error::Refused(it)) if it.status == StatusCode::BAD_REQUEST => Ok(()),
        result => result.map(drop).map_err(|it| error::of_call(it, client.masters())),
    }
}

pub(super) async fn join(session: &Session<'_>, token: JoinToken) -> Result<Joined, Failure> {
    let (flags, mut identity) = (session.flags, read_identity(session)?);
    let old = read(&flags.out, CONFIG, |text| configs::editable(Kind::Agent, text))?;
    let (token, port) = if token.purpose() == Purpose::Both {
        (token.for_agent(), flags.port.map(|it| it.saturating_add(1)))
    } else {
        (token, flags.port)
    };
    // The manual has the authorities removed after a missed rotation.
    let has_files = old.is_some() && flags.out.join(AUTHORITIES).exists();
    let is_done = take_own_certificate(&mut identity, &token) && has_files;
    let has_run = identity.certificate.is_some();
    if is_done {
        check_own_files(old.as_ref().and_then(|it| it.get("listen")?.as_str()))?;
    }
    // A repeat asks too, because only the masters know of a revocation.
    let (joined, key) =
        session.exchange((Kind::Agent, &token), identity, routes::join_agent).await?;
    let issued = Issued::from_pem(&joined.certificate);
    let grant = issued.ok_or_else(|| refused("the master has sent no certificate"))?.grant;
    let host: Host = grant.host.parse().map_err(refused)?;

    let mut dir = Directory::create(&flags.out)?;
    if !is_done {
        dir.write_once(KEY, |_| Ok(key))?;
        dir.remove(&pending_key(Kind::Agent))?;
        dir.write(AUTHORITIES, &joined.authorities)?;
        dir.write_once("agent/credentials.json", |_| Ok(joined.credentials.clone()))?;
        dir.write_once("agent/acls.json", |_| Ok(joined.acls.clone()))?;
        let config = config(session, &dir, old, (&host, port), &joined.masters);
        dir.write(CONFIG, &configs::with_host_in_header(&config.to_string(), &host))?;
        // Last, because it tells a repeated command that the files are complete.
        dir.write(CERTIFICATE, &joined.certificate)?;
    }
    let path = dir.path(CONFIG);
    let update = async {
        let (flags, _) = AGENT.parse_alone(&[format!("--config={path}")])?;
        update_shared_settings(&path, &flags, configs::superseded_lines).await
    };
    if let Err(reason) = Box::pin(update).await {
        tracing::warn!("cannot get the shared settings; the agent tries at its start: {reason}");
    }

    let next = if has_run && session.is_system() {
        "systemctl restart holdfast-agent".to_owned()
    } else {
        session.start_step(Kind::Agent, &dir)
    };
    let summary = format!("joined as {host}; wrote {path}");
    Ok(Joined { host, summary, written: dir.written().to_vec(), next: vec![next] })
}

/// Returns the agent's configuration. An existing one keeps all but its addresses and security.
fn config(
    session: &Session<'_>,
    dir: &Directory,
    old: Option<DocumentMut>,
    (host, port): (&Host, Option<u16>),
    masters: &[String],
) -> DocumentMut {
    let is_system = session.is_system();
    let work_dir = if is_system { "/var/lib/holdfast/agent".to_owned() } else { dir.path("data") };
    let ip = host.to_string().parse::<IpAddr>().ok();
    let listen = || old.as_ref()?.get("listen")?.as_str()?.parse::<Address>().ok();
    let port = port.or(listen().map(|it| it.port));
    let port = port.unwrap_or_else(|| masters_port(&session.flags.address, masters) + 1);
    let in_place = ip.is_some_and(|it| it.is_loopback());
    let inventory = Inventory { port: port - 1, in_place, ..Inventory::default() };
    let text = configs::agent(&inventory, host, &Paths { files: dir.path("agent"), work_dir });
    let mut new: DocumentMut = text.parse().expect("the text was rendered from a document");
    new["master"] = value(masters.join(","));
    new.remove("credential");
    allow_for_nat(&mut new, host, port);
    match old {
        Some(old) => {
            // The packages install an example, on which no agent has run.
            let work_dir = old.get("work-dir").and_then(Item::as_str);
            let has_run = work_dir.is_none_or(|it| Path::new(it).join("meta").exists());
            merge(old, &new, has_run)
        }
        None => new,
    }
}

fn merge(mut old: DocumentMut, new: &DocumentMut, has_run: bool) -> DocumentMut {
    let text = |key: &str| old.get(key).and_then(Item::as_str);
    let address = text("advertise").or(text("listen"));
    // An agent accepts a new hostname only if that has followed its address.
    let follows = address.is_some() && text("hostname") == address.map(tls::host);
    old.remove("advertise");
    old.remove("credential");
    for (key, item) in new.iter() {
        // A flag can also be written with underscores.
        let other_spelling = key.replace('-', "_");
        let is_replaced = match key {
            "master" | "listen" | "advertise" | "tls-cert" | "tls-key" | "tls-ca" => true,
            "hostname" if follows => true,
            // These would change the identity or tasks of an agent that has run without them.
            "hostname"
            | "isolation"
            | "default-ports"
            | "allowed-host-paths"
            | "authenticate-http-executors"
                if has_run =>
            {
                false
            }
            _ => !old.contains_key(key) && !old.contains_key(&other_spelling),
        };
        if is_replaced {
            old.retain(|name, _| name == key || name != other_spelling);
            old[key] = item.clone();
        }
    }
    old
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_existing_configuration_keeps_its_edits() {
        let new = "hostname = 'b'\nlisten = 'b:1'\nwork-dir = 'new'\ntls-ca = 'new'\n";
        for (old, expected) in [
            ("hostname = 'a'\nlisten = '0.0.0.0:1'\nadvertise = 'a:1'\ncredential = 'c'\n", new),
            (
                "hostname = 'db'\nlisten = 'a:1'\nwork_dir = 'old'\ntls_ca = 'old'\n",
                "hostname = 'db'\nlisten = 'b:1'\nwork_dir = 'old'\ntls-ca = 'new'\n",
            ),
        ] {
            assert_eq!(
                merge(old.parse().unwrap(), &new.parse().unwrap(), true).to_string(),
                expected
            );
        }
    }
}
