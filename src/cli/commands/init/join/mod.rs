//! `holdfast join`: exchanges a token for a host's files, in the layout of `init`. A refused join
//! leaves nothing behind, and an interrupted or finished one can be repeated with the same token.
//! A token for both processes takes two requests, so the agent's is checked before the master's.
//!
//! - `agent.rs`: an agent's files
//! - `master.rs`: a master's files

mod agent;
pub(crate) mod master;

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use ::client::{Error, Request, Response};
use clap::{Args, value_parser};
use edge::address::Address;
use rustix::fs::Access;
use schema::routes::Endpoint;
use schema::{CertificateChain, JoinRequest, routes};
use serde::de::DeserializeOwned;
use serde_json::json;
use tls::join::{Authorities, JoinToken, Leaf, Purpose, SigningRequest, generate_key};
use tls::{ClientAuth, Files, Tls};
use toml_edit::{DocumentMut, value};

use super::access::Credential;
use super::directory::Directory;
use super::inventory::{Host, PORT_MAX};
use crate::cli::client::{Client, decode, error};
use crate::cli::output::{Output, print, print_data};
use crate::document;
use crate::exit::Failure;
use crate::flags::shared::Kind;

const SYSTEM_DIR: &str = "/etc/holdfast";
const MASTER_PORT: u16 = 5050;
const TIMEOUT: Duration = Duration::from_secs(20);
const AUTHORITIES_BYTES_MAX: u64 = 1 << 20;

/// Flags of `join`.
#[derive(Debug, Args)]
pub(crate) struct Join {
    /// Any master, as HOST or HOST:PORT
    #[arg(value_name = "MASTER", value_parser = master_address)]
    address: Address,
    /// Output of `holdfast token create`, or - to read it from standard input
    #[arg(long, env = "HOLDFAST_TOKEN", hide_env_values = true)]
    token: String,
    /// Directory for the host's files; any other than the default also gets the work directory
    #[arg(long, value_name = "DIR", default_value = SYSTEM_DIR)]
    out: PathBuf,
    /// Port of the new master, or else of the agent [default: that of the masters; for an agent,
    /// as before or that port + 1]
    #[arg(long, value_parser = value_parser!(u16).range(1..))]
    port: Option<u16>,
}

fn master_address(text: &str) -> Result<Address, String> {
    let text = text.trim().trim_start_matches("https://").trim_end_matches('/');
    let host = text.parse::<Host>().map(|it| Address { host: it.into(), port: MASTER_PORT });
    host.or_else(|_| text.parse()).map_err(|_| "expected HOST or HOST:PORT".to_owned())
}

/// The result for one process.
struct Joined {
    host: Host,
    summary: String,
    written: Vec<String>,
    next: Vec<String>,
}

/// A master of the token's cluster, and the host's side of the exchange.
struct Session<'a> {
    flags: &'a Join,
    authorities: Authorities,
    remote: SocketAddr,
    /// The id of the token as it was given, also for the agent of a token for both.
    token_id: String,
}

/// Runs the command.
pub(crate) async fn run(output: Output, flags: Join) -> Result<(), Failure> {
    let is_piped = flags.token == "-";
    let text = if is_piped { document::text(Path::new("-")) } else { Ok(flags.token.clone()) };
    let token = text.and_then(|it| it.parse::<JoinToken>());
    let token = token.map_err(|reason| Failure::Usage(format!("join: {reason}")))?;
    let master = &flags.address;
    let (authorities, remote) = fetch_authorities(master).await.map_err(|reason| {
        refused(format!("cannot read the certificate authority of {master}: {reason}"))
    })?;
    if authorities.pin() != token.pin {
        return Err(refused(format!(
            "{master} has another certificate authority than the token's cluster; check the \
             address, or create a new token if `holdfast ca rotate` has run since"
        )));
    }
    let session = Session { flags: &flags, authorities, remote, token_id: token.id() };
    let all = match token.purpose() {
        Purpose::Agent => vec![Box::pin(agent::join(&session, token)).await?],
        Purpose::Master => vec![Box::pin(master::join(&session, &token)).await?],
        Purpose::Both => {
            Box::pin(agent::check(&session, &token)).await?;
            let master = Box::pin(master::join(&session, &token)).await?;
            let agent = Box::pin(agent::join(&session, token)).await.map_err(|mut failure| {
                failure
                    .add_detail("the master has joined; remove the cause, and repeat the command");
                failure
            });
            vec![master, agent?]
        }
    };
    let next: Vec<_> = all.iter().flat_map(|it| it.next.clone()).collect();
    if output.is_data() {
        let written: Vec<_> = all.iter().flat_map(|it| &it.written).collect();
        let (host, changed) = (&all[0].host, !written.is_empty());
        let data = json!({"host": host, "changed": changed, "written": written, "next": next});
        return print_data(output, &data);
    }
    let summary: Vec<_> = all.into_iter().map(|it| it.summary).collect();
    print(&format!("{}\n\nNext:\n  {}\n", summary.join("\n"), next.join("\n  ")))
}

/// The files with which an agent keeps its identity.
#[derive(Default)]
struct Identity {
    key: Option<String>,
    certificate: Option<String>,
    credential: Option<Credential>,
}

impl Session<'_> {
    fn is_system(&self) -> bool {
        self.flags.out == Path::new(SYSTEM_DIR)
    }

    fn start_step(&self, kind: Kind, dir: &Directory) -> String {
        let config = format!("{kind}.toml");
        if self.is_system() {
            return super::start_command(dir, kind, &config);
        }
        format!("holdfast {kind} --config {}", dir.path(&config))
    }

    /// Returns the key that the host has, or that an unfinished join has stored.
    fn known_key(&self, kind: Kind, identity: &Identity) -> Result<Option<String>, Failure> {
        let out = &self.flags.out;
        // A failure to write would otherwise show only after the token is used up.
        for folder in [out.clone(), out.join(kind.to_string())] {
            let nearest = folder.ancestors().find(|it| it.exists()).unwrap_or(Path::new("."));
            rustix::fs::access(nearest, Access::WRITE_OK).map_err(|error| {
                refused(format!("cannot write to {}: {error}", nearest.display()))
            })?;
        }
        Ok(identity.key.clone().or(read(out, &pending_key(kind), |it| Ok(it.to_owned()))?))
    }

    /// Returns the client and the request with which a key uses a token.
    fn prepare(
        &self,
        (kind, token): (Kind, &JoinToken),
        identity: Identity,
        key: &str,
    ) -> Result<(Client, JoinRequest), Failure> {
        let address = self.own_address(kind).map_err(refused)?.to_string();
        let masters = vec![self.flags.address.to_string()];
        let client = Client::new(masters, identity.credential, Some(&self.tls(kind)?))?;
        let signing_request = SigningRequest::create(key, &token.id()).map_err(refused)?;
        let (token, certificate) = (token.to_string(), identity.certificate);
        Ok((client, JoinRequest { token, signing_request, address, certificate }))
    }

    /// Uses the token, and returns the response with the host's key.
    async fn exchange<T: DeserializeOwned + Clone>(
        &self,
        (kind, token): (Kind, &JoinToken),
        identity: Identity,
        route: impl FnOnce(&JoinRequest) -> Endpoint<T>,
    ) -> Result<(T, String), Failure> {
        let (out, known) = (&self.flags.out, self.known_key(kind, &identity)?);
        let (is_new_key, is_new_dir) = (known.is_none(), !out.exists());
        let key = known.map_or_else(generate_key, Ok).map_err(refused)?;
        let (client, request) = self.prepare((kind, token), identity, &key)?;
        // Only the same key can use a token again, so a new one is stored before the request.
        let pending = out.join(pending_key(kind));
        if is_new_key {
            durable::create_dir_all(out, 0o777)
                .and_then(|()| durable::write(&pending, &key, 0o600))
                .map_err(|error| refused(format!("cannot write to {}: {error}", out.display())))?;
        }
        let response = send(&client, route(&request)).await;
        // After any other failure, the masters may have recorded the key.
        if is_new_key && matches!(response, Err(Error::Refused(_))) {
            let _ = std::fs::remove_file(pending);
            let _ = is_new_dir.then(|| std::fs::remove_dir(out));
        }
        let response = response.map_err(|it| error::of_call(it, client.masters()))?;
        Ok((T::clone(&*decode::<T>(response)?), key))
    }

    /// Presents the certificate of the host's other process, which proves that both run here.
    fn tls(&self, kind: Kind) -> Result<Tls, Failure> {
        let folder = self.flags.out.join(other(kind).to_string());
        let own = edge::input::read_file(folder.join("host.pem")).unwrap_or_default();
        let [cert, key, ca] =
            ["host.pem", "host-key.pem", "ca.pem"].map(|it| Some(folder.join(it)));
        let tls = Tls::load(Files { cert, key, ca }, ClientAuth::Optional).ok().filter(|it| {
            it.trust().authorities == self.authorities.pin()
                && self.authorities.verify(&own, SystemTime::now()).is_ok()
        });
        tls.map_or_else(|| self.authorities.client().map_err(refused), Ok)
    }

    /// Returns the address from which this host reaches a master. On loopback that is the master's
    /// own, so the host takes its earlier one, or one that the token determines.
    fn own_address(&self, kind: Kind) -> std::io::Result<IpAddr> {
        if self.remote.ip().is_loopback() {
            let earlier = [kind, other(kind)].into_iter().find_map(|kind| {
                let pem = edge::input::read_file(self.flags.out.join(format!("{kind}/host.pem")));
                Leaf::from_pem(&pem.ok()?)?
                    .names
                    .first()?
                    .parse()
                    .ok()
                    .filter(Ipv4Addr::is_loopback)
            });
            let [a, b] = u16::from_str_radix(&self.token_id[..4], 16).unwrap_or(1).to_be_bytes();
            return Ok(earlier.unwrap_or(Ipv4Addr::new(127, 1, a, b)).into());
        }
        // Connecting a UDP socket looks up the route, and sends nothing.
        let socket = UdpSocket::bind(if self.remote.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
        socket.connect(self.remote)?;
        Ok(socket.local_addr()?.ip())
    }
}

/// A repeat is safe, so the client may send the request again to the next leader.
async fn send<T>(client: &Client, endpoint: Endpoint<T>) -> Result<Response, Error> {
    client.api().send(Request::from(endpoint).read_only()).await
}

const fn other(kind: Kind) -> Kind {
    match kind {
        Kind::Master => Kind::Agent,
        Kind::Agent => Kind::Master,
    }
}

/// Returns the port of the masters. The address that was given may be that of a load balancer.
fn masters_port(given: &Address, masters: &[String]) -> u16 {
    let ports = masters.iter().filter_map(|it| Some(it.parse::<Address>().ok()?.port));
    let ports = ports.filter(|it| *it <= PORT_MAX);
    ports.clone().find(|it| *it == given.port).or(ports.min()).unwrap_or(MASTER_PORT)
}

/// The key of a join that has not finished.
fn pending_key(kind: Kind) -> String {
    format!("joining-{kind}-key.pem")
}

/// Listens on all interfaces if the certified address is not one of the host's own, as behind NAT.
fn allow_for_nat(config: &mut DocumentMut, host: &Host, port: u16) {
    let ip = host.to_string().parse::<IpAddr>().ok();
    if let Some(ip) = ip.filter(|ip| UdpSocket::bind((*ip, 0)).is_err()) {
        let any = if ip.is_ipv4() { "0.0.0.0" } else { "[::]" };
        config["listen"] = value(format!("{any}:{port}"));
        config["advertise"] = value(host.address(port));
    }
}

/// Refuses to confirm a finished join whose files listen on an address that this host lacks. The
/// masters cannot tell, because a copy has the key, and a host behind NAT has another address too.
fn check_own_files(listen: Option<&str>) -> Result<(), Failure> {
    let ip = listen.and_then(|it| it.parse::<SocketAddr>().ok()).map(|it| it.ip());
    match ip.filter(|ip| UdpSocket::bind((*ip, 0)).is_err()) {
        Some(ip) => Err(refused(format!(
            "the token has already been used by {ip}, which is not an address of this host; get a \
             new one with `holdfast token create`, and on a copy of a machine, first remove its \
             keys and work directories"
        ))),
        None => Ok(()),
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

fn refused(reason: impl std::fmt::Display) -> Failure {
    Failure::Refused(format!("join: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_of_a_load_balancer_is_not_taken() {
        let masters = ["a:6000", "b:5060"].map(String::from);
        for (given, port) in [("balancer:443", 5060), ("a:6000", 6000), ("b.example:5060", 5060)] {
            assert_eq!(masters_port(&given.parse().unwrap(), &masters), port, "{given}");
        }
    }

    #[test]
    fn the_files_of_another_host_are_no_finished_join() {
        for listen in [None, Some("0.0.0.0:1"), Some("127.0.0.9:1"), Some("db.example:1")] {
            assert_eq!(check_own_files(listen), Ok(()), "{listen:?}");
        }
        // No host has an address of this range, which is reserved for documentation.
        assert!(check_own_files(Some("192.0.2.77:1")).unwrap_err().text().contains("192.0.2.77"));
    }
}
