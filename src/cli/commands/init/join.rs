//! `holdfast join`: gets a certificate with a token, and writes an agent's files in the layout of
//! `init`. Nothing is written before the masters have accepted the token.

use std::io::{ErrorKind, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, value_parser};
use durable::Draft;
use edge::address::Address;
use rustix::fs::Access;
use schema::{CertificateChain, JoinRequest, JoinResponse, routes};
use serde_json::json;
use tls::join::{Authorities, Issued, JoinToken, SigningRequest};
use toml_edit::{DocumentMut, Item, value};

use super::access::Credential;
use super::configs::{self, Paths};
use super::directory::Directory;
use super::inventory::{Host, Inventory, Kind};
use super::settings;
use crate::cli::client::{Client, decode};
use crate::cli::output::{Output, print, print_data};
use crate::exit::Failure;
use crate::flags::ConfigFile;
use crate::{AGENT, document};

const SYSTEM_DIR: &str = "/etc/holdfast";
const MASTER_PORT: u16 = 5050;
const TIMEOUT: Duration = Duration::from_secs(20);
const AUTHORITIES_BYTES_MAX: u64 = 1 << 20;

const CONFIG: &str = "agent.toml";
const KEY: &str = "agent/host-key.pem";
const CERTIFICATE: &str = "agent/host.pem";
const AUTHORITIES: &str = "agent/ca.pem";
const CREDENTIAL: &str = "agent/credential.json";

/// Flags of `join`.
#[derive(Debug, Args)]
pub(crate) struct Join {
    /// Any master, as HOST or HOST:PORT
    #[arg(value_name = "MASTER", value_parser = master_address)]
    address: Address,
    /// Output of `holdfast token create`
    #[arg(long, env = "HOLDFAST_TOKEN", hide_env_values = true)]
    token: String,
    /// Directory for the agent's files; any other than the default also gets its work directory
    #[arg(long, value_name = "DIR", default_value = SYSTEM_DIR)]
    out: PathBuf,
    /// Port of the agent [default: as before, or the master's port + 1]
    #[arg(long, value_parser = value_parser!(u16).range(1..))]
    port: Option<u16>,
}

fn master_address(text: &str) -> Result<Address, String> {
    let text = text.trim().trim_start_matches("https://").trim_end_matches('/');
    let host = text.parse::<Host>().map(|it| Address { host: it.into(), port: MASTER_PORT });
    host.or_else(|_| text.parse()).map_err(|_| "expected HOST or HOST:PORT".to_owned())
}

/// The files from an earlier `join` or from `init`, with which an agent keeps its identity.
struct Existing {
    config: Option<DocumentMut>,
    key: Option<String>,
    certificate: Option<String>,
    authorities: Option<Authorities>,
    credential: Option<Credential>,
}

impl Existing {
    fn read(out: &Path, token: &JoinToken) -> Result<Self, Failure> {
        // A failure to write would otherwise show only after the token is used up.
        for folder in [out.to_owned(), out.join("agent")] {
            let nearest = folder.ancestors().find(|it| it.exists()).unwrap_or(Path::new("."));
            rustix::fs::access(nearest, Access::WRITE_OK).map_err(|error| {
                refused(format!("cannot write to {}: {error}", nearest.display()))
            })?;
        }
        Ok(Self {
            config: read(out, CONFIG, |text| configs::editable(Kind::Agent, text))?,
            key: read(out, KEY, |it| SigningRequest::create(it, &token.id()).map(|_| it.into()))?,
            certificate: read(out, CERTIFICATE, |text| Ok(text.to_owned()))?,
            authorities: read(out, AUTHORITIES, Authorities::parse)?,
            credential: read(out, CREDENTIAL, |text| {
                serde_json::from_str(text).map_err(|error| error.to_string())
            })?,
        })
    }

    fn listen(&self) -> Option<Address> {
        self.config.as_ref()?.get("listen")?.as_str()?.parse().ok()
    }
}

fn read<T>(
    out: &Path,
    file: &str,
    parse: impl FnOnce(&str) -> Result<T, String>,
) -> Result<Option<T>, Failure> {
    let path = out.join(file);
    let parsed = match edge::input::read_file(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => Err(error.to_string()),
        Ok(text) => parse(&text),
    };
    parsed.map(Some).map_err(|reason| refused(format!("{}: {reason}", path.display())))
}

/// Runs the command.
pub(crate) async fn run(output: Output, flags: Join) -> Result<(), Failure> {
    let token: JoinToken =
        flags.token.parse().map_err(|reason| Failure::Usage(format!("join: {reason}")))?;
    let existing = Existing::read(&flags.out, &token)?;
    let master = &flags.address;
    let (authorities, remote) = fetch_authorities(master).await.map_err(|reason| {
        refused(format!("cannot read the certificate authority of {master}: {reason}"))
    })?;
    if authorities.pin() != token.pin {
        let cause = "has another certificate authority than the token's cluster";
        return Err(refused(format!("{master} {cause}; check the address")));
    }
    if existing.authorities.as_ref().is_some_and(|it| !it.overlaps(&authorities)) {
        let cause = "has the files of another cluster's agent; remove them, or set --out";
        return Err(refused(format!("{} {cause}", flags.out.display())));
    }
    let key = match &existing.key {
        Some(key) => key.clone(),
        None => rcgen::KeyPair::generate().map_err(refused)?.serialize_pem(),
    };
    let body = JoinRequest {
        token: token.to_string(),
        signing_request: SigningRequest::create(&key, &token.id()).map_err(refused)?,
        address: own_address(remote, &existing).map_err(refused)?.to_string(),
        certificate: existing.certificate.clone(),
    };
    let tls = authorities.client().map_err(refused)?;
    let mut client =
        Client::new(vec![master.to_string()], existing.credential.clone(), Some(&tls))?;
    client.set_quiet();
    let joined = decode::<JoinResponse>(client.execute(routes::join_agent(&body).into()).await?)?;
    let issued = Issued::from_pem(&joined.certificate);
    let grant = issued.ok_or_else(|| refused("the master has sent no certificate"))?.grant;
    let host: Host = grant.host.parse().map_err(refused)?;

    let mut dir = Directory::create(&flags.out)?;
    dir.write_once(KEY, |_| Ok(key))?;
    dir.write(AUTHORITIES, &joined.authorities)?;
    dir.write_once("agent/credentials.json", |_| Ok(joined.credentials.clone()))?;
    dir.write_once("agent/acls.json", |_| Ok(joined.acls.clone()))?;
    let config = config(&flags, &dir, &existing, &host, &joined.masters);
    dir.write(CONFIG, &configs::with_host_in_header(&config.to_string(), &host))?;
    // Last, because an interrupted command can repeat its token until the certificate is there.
    dir.write(CERTIFICATE, &joined.certificate)?;
    let path = dir.path(CONFIG);
    let update = async {
        let (flags, _) = AGENT.parse_alone(&[format!("--config={path}")])?;
        update_shared_settings(&path, &flags).await
    };
    if let Err(reason) = Box::pin(update).await {
        tracing::warn!("cannot get the shared settings; the agent tries at its start: {reason}");
    }

    let next = match (flags.out == Path::new(SYSTEM_DIR), existing.certificate) {
        (false, _) => format!("holdfast agent --config {}", dir.path(CONFIG)),
        (true, None) => "systemctl enable --now holdfast-agent".to_owned(),
        (true, Some(_)) => "systemctl restart holdfast-agent".to_owned(),
    };
    if output.is_data() {
        return print_data(
            output,
            &json!({"host": host, "written": dir.written(), "next": [next]}),
        );
    }
    print(&format!("joined as {host}; wrote {}\n\nNext:\n  {next}\n", dir.path(CONFIG)))
}

/// Writes the masters' shared settings into the config file of a joined agent, and describes any
/// change. Any other agent is left alone.
pub(crate) async fn update_shared_settings(
    path: &str,
    flags: &agent::Flags,
) -> Result<Option<String>, String> {
    let Some(shared) = Box::pin(agent::fetch_shared_settings(flags)).await? else {
        return Ok(None);
    };
    let old = edge::input::read_file(path).map_err(|error| format!("{path}: {error}"))?;
    let mut config = ConfigFile::parse(&old)?;
    let before = config.shared.clone();
    config.shared = settings::check(Kind::Agent, document::toml(&shared)?)?;
    // Of the generated lines that can be shared, only the ports depend on the host.
    let port = Address::parse_lenient(&flags.listen).map(|it| it.port.saturating_sub(1));
    let inventory = Inventory { port: port.unwrap_or(MASTER_PORT), ..Inventory::default() };
    let paths = Paths { files: String::new(), work_dir: String::new() };
    let new =
        config.render(AGENT, &configs::agent(&inventory, &Ipv4Addr::LOCALHOST.into(), &paths));
    if new == old {
        return Ok(None);
    }
    let write = || -> std::io::Result<()> {
        let real = std::fs::canonicalize(path)?;
        // A setting such as `docker-config` may hold a secret.
        let draft = Draft::create_concurrent(&real, real.metadata()?.permissions().mode() & 0o770)?;
        draft.file().write_all(new.as_bytes())?;
        // An agent whose file does not parse could not fetch the correction.
        let argv = [format!("--config={}", draft.temporary_path().display())];
        AGENT.parse_alone::<agent::Flags>(&argv).map_err(std::io::Error::other)?;
        draft.commit()
    };
    let changes = settings::differences(&before, &ConfigFile::parse(&new)?.shared);
    write().map(|()| Some(changes)).map_err(|error| format!("{path}: {error}"))
}

/// Reads the authorities without verifying the master. The request has no secret, and the caller
/// compares the result with the token before it trusts it.
async fn fetch_authorities(master: &Address) -> Result<(Authorities, SocketAddr), String> {
    let cause = |error: reqwest::Error| client::root_cause(&error);
    let found = tls::connect::resolve(&master.to_string()).await.map_err(|it| it.to_string())?;
    let http = reqwest::Client::builder().danger_accept_invalid_certs(true).no_proxy();
    let http = http.resolve_to_addrs(master.host(), &found);
    let http = http.redirect(reqwest::redirect::Policy::none()).timeout(TIMEOUT).build();
    let url = format!("https://{master}{}", routes::get_authorities().path);
    let response = http.map_err(cause)?.get(url).send().await.map_err(cause)?;
    let (status, remote) = (response.status(), response.remote_addr());
    let is_small = response.content_length().is_some_and(|it| it <= AUTHORITIES_BYTES_MAX);
    let Some(remote) = remote.filter(|_| status.is_success() && is_small) else {
        return Err(format!(
            "it answers {status}; expected a master of this release with --tls-ca"
        ));
    };
    let chain: CertificateChain = response.json().await.map_err(cause)?;
    Ok((Authorities::parse(&chain.pem)?, remote))
}

/// Returns the address from which this host reaches a master. On loopback that is the master's own,
/// so the agent takes another.
fn own_address(master: SocketAddr, existing: &Existing) -> std::io::Result<IpAddr> {
    if master.ip().is_loopback() {
        let earlier = existing.listen().and_then(|it| it.ipv4()).filter(Ipv4Addr::is_loopback);
        let random = || Ipv4Addr::new(127, 1, rand::random(), rand::random());
        return Ok(earlier.unwrap_or_else(random).into());
    }
    // Connecting a UDP socket looks up the route, and sends nothing.
    let socket = UdpSocket::bind(if master.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
    socket.connect(master)?;
    Ok(socket.local_addr()?.ip())
}

/// Returns the agent's configuration. An existing one keeps all but its addresses and security.
fn config(
    flags: &Join,
    dir: &Directory,
    existing: &Existing,
    host: &Host,
    masters: &[String],
) -> DocumentMut {
    let is_system = flags.out == Path::new(SYSTEM_DIR);
    let work_dir = if is_system { "/var/lib/holdfast/agent".to_owned() } else { dir.path("data") };
    let ip = host.to_string().parse::<IpAddr>().ok();
    let port = flags.port.or(existing.listen().map(|it| it.port));
    let port = port.unwrap_or(flags.address.port.saturating_add(1));
    let in_place = ip.is_some_and(|it| it.is_loopback());
    let inventory = Inventory { port: port - 1, in_place, ..Inventory::default() };
    let text = configs::agent(&inventory, host, &Paths { files: dir.path("agent"), work_dir });
    let mut new: DocumentMut = text.parse().expect("the text was rendered from a document");
    new["master"] = value(masters.join(","));
    new.remove("credential");
    // Behind NAT, the certified address is not one of the host's own.
    if let Some(ip) = ip.filter(|ip| UdpSocket::bind((*ip, 0)).is_err()) {
        new["listen"] = value(format!("{}:{port}", if ip.is_ipv4() { "0.0.0.0" } else { "[::]" }));
        new["advertise"] = value(host.address(port));
    }
    match existing.config.clone() {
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

fn refused(reason: impl std::fmt::Display) -> Failure {
    Failure::Refused(format!("join: {reason}"))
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
