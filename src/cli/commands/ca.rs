//! `holdfast ca rotate|status|export|check|issue`.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use ::client::Reply;
use clap::{Args, Subcommand};
use schema::{AwaitedHost, CaStatus, CertificateChain, IssueCertificate, RotateCa, build, routes};
use serde_json::json;
use tls::Tls;
use tls::join::{Authorities, SigningRequest, generate_key};

use super::timers;
use crate::cli::client::store::store;
use crate::cli::client::{Client, decode};
use crate::cli::output::{Output, escape, print, print_data, print_result, print_warnings};
use crate::cli::{mutation, resolve};
use crate::document;
use crate::exit::Failure;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A healthy host completes a phase sooner, and is not worth naming.
const QUIET_TIME: Duration = Duration::from_secs(2);
/// The modes of new files.
const PUBLIC: u32 = 0o666;
const PRIVATE: u32 = 0o600;
const FINISHED: &str = "finished";
const TRUSTING: &str = "trusting";

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Move all hosts to new certificate authorities, or continue an unfinished rotation
    #[command(after_help = "Example: holdfast ca rotate --prepare")]
    Rotate(Rotate),
    /// Show the phase of a rotation, and the hosts that it waits for
    #[command(after_help = "Example: holdfast ca status")]
    Status,
    /// Print the authorities that clients should trust
    #[command(after_help = "Example: holdfast ca export --file ca.pem")]
    Export {
        /// Replace this file instead; a name that ends in .p12 gives a trust store for Java
        #[arg(short, long, value_name = "FILE")]
        file: Option<PathBuf>,
    },
    /// Tell whether a host's ca.pem is of this cluster; needs no running master
    #[command(after_help = "Example: holdfast ca check /etc/holdfast/agent/ca.pem")]
    Check {
        /// The host's file, or - for standard input
        file: PathBuf,
    },
    /// Write a key and a certificate for a client, such as a scheduler on libmesos
    #[command(after_help = "Example: holdfast ca issue 10.0.0.9 --out framework-web")]
    Issue {
        /// Name or IP address of the client
        host: String,
        /// Directory for host.pem, host-key.pem and ca.pem; an existing key is kept
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// Lifetime of the certificate [default: 365days]
        #[arg(long, value_name = "DURATION", value_parser = mutation::duration)]
        ttl: Option<Duration>,
    },
}

/// Flags of `ca rotate`.
#[derive(Debug, Args)]
pub(crate) struct Rotate {
    /// Stop once all hosts trust both authorities, so that clients and timers can learn the new one
    #[arg(long)]
    prepare: bool,
    /// Do not wait for this agent (id, id suffix or hostname), which must then join again
    #[arg(long, value_name = "AGENT", value_delimiter = ',')]
    skip_agent: Vec<String>,
    /// Stop waiting after this time; the command can be repeated
    #[arg(long, value_name = "DURATION", value_parser = mutation::duration, default_value = "10m")]
    timeout: Duration,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

/// Runs the subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
) -> Result<(), Failure> {
    match command {
        Command::Rotate(flags) => Box::pin(rotate(client, output, flags)).await,
        Command::Status => {
            let status = client.get(routes::get_ca()).await?;
            if output.is_data() {
                return print_data(output, &status.json());
            }
            print(&format!("{}\n{}", summary(&status), awaited(&status.waiting_for)))
        }
        Command::Export { file: Some(file) } => {
            let chain = client.get(routes::get_authorities()).await?;
            if file.extension().is_some_and(|it| it.eq_ignore_ascii_case("p12")) {
                write(
                    &file,
                    Authorities::parse(&chain.pem).map_err(refused)?.trust_store(),
                    PUBLIC,
                )?;
            } else {
                write(&file, &chain.pem, PUBLIC)?;
            }
            let text = format!("wrote the authorities to {}", file.display());
            print_result(output, &json!({"file": file}), &text)
        }
        Command::Export { file: None } => {
            let chain = client.get(routes::get_authorities()).await?;
            if output.is_data() { print_data(output, &chain.json()) } else { print(&chain.pem) }
        }
        Command::Check { file } => {
            let own = client.tls.as_ref().and_then(|it| Authorities::of(it.files()));
            let missing = || Failure::Usage("ca check: needs a context, or --tls-ca".to_owned());
            let other = document::text(&file).and_then(|it| Authorities::parse(&it));
            let other = other.map_err(|it| Failure::Usage(format!("{}: {it}", file.display())))?;
            let is_same = own.ok_or_else(missing)?.overlaps(&other);
            let whose =
                if is_same { "this cluster" } else { "another cluster, or from before a rotation" };
            print_result(
                output,
                &json!({"same_cluster": is_same}),
                &format!("the file is of {whose}"),
            )
        }
        Command::Issue { host, out, ttl } => {
            issue(client, &host, &out, ttl).await?;
            let text = format!("wrote the certificate of {host} to {}", out.display());
            print_result(output, &json!({"host": host, "directory": out}), &text)
        }
    }
}

fn summary(status: &CaStatus) -> String {
    let text = match status.phase.as_str() {
        TRUSTING => "step 1 of 3, hosts trust the old and the new authorities",
        "issuing" => "step 2 of 3, hosts get certificates from the new authorities",
        "dropping" => "step 3 of 3, hosts drop the old authorities",
        FINISHED => "no rotation is in progress",
        other => other,
    };
    format!("generation {}: {text}", status.generation)
}

fn awaited(hosts: &[AwaitedHost]) -> String {
    let line = |AwaitedHost { kind, id, host, reason, .. }: &AwaitedHost| {
        format!("{}\n", escape::line(format!("  waiting for {kind} {id} on {host}: {reason}")))
    };
    hosts.iter().map(line).collect()
}

async fn rotate(client: &mut Client, output: Output, flags: Rotate) -> Result<(), Failure> {
    let mut status = client.get(routes::get_ca()).await?;
    let tls = client.tls.clone().filter(|it| it.files().cert.is_none());
    let tls = tls.ok_or_else(|| {
        Failure::Usage("ca rotate: run it without --tls-cert, which the rotation voids".to_owned())
    })?;
    let mut skip_agents = Vec::new();
    for name in &flags.skip_agent {
        skip_agents.push(resolve::agent::entry(client, name).await?.id);
    }
    if !flags.yes && !flags.prepare {
        if status.phase == TRUSTING {
            print_warnings(&timers::steps(client).await);
        }
        mutation::confirm(
            "Clients and timers that lack the new authority will no longer connect. Rotate?",
        )?;
    }
    let first = status.generation + u64::from(status.phase == FINISHED);
    let (started, mut entered) = (Instant::now(), Instant::now());
    let (mut shown_phase, mut shown_hosts) = (String::new(), String::new());
    loop {
        // Before the next phase, in which the masters may present other certificates.
        update_own_file(&tls, &status)?;
        let is_started = status.generation >= first;
        let rests = flags.prepare && is_started;
        if (is_started && status.phase == FINISHED) || (rests && status.waiting_for.is_empty()) {
            return report(output, &tls, &status, &skip_agents, timers::steps(client).await);
        }
        let (phase, hosts) = (summary(&status), awaited(&status.waiting_for));
        if is_started && phase != shown_phase {
            anstream::eprintln!("{phase}");
            (shown_phase, entered) = (phase, Instant::now());
        }
        let is_late = started.elapsed() >= flags.timeout;
        if (is_late || entered.elapsed() >= QUIET_TIME) && hosts != shown_hosts {
            anstream::eprint!("{hosts}");
            shown_hosts = hosts;
        }
        if is_late {
            let text = "ca rotate: the rotation is unfinished, which is safe. Start or remove the \
                        awaited hosts, and repeat this command";
            return Err(Failure::Refused(text.to_owned()));
        }
        if !status.waiting_for.is_empty() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let call = routes::rotate_ca(&build!(RotateCa {
            generation: status.generation,
            phase: (!rests).then(|| status.phase.clone()),
            skip_agents: skip_agents.clone(),
        }));
        // The call names the phase that it ends, so it is as safe to repeat as a read.
        let next = client.poll(call, started + flags.timeout).await?;
        status = next.ok_or_else(|| refused("the leader runs an earlier release"))?;
    }
}

/// Updates the caller's `--tls-ca`, and keeps the other certificates in it.
fn update_own_file(tls: &Tls, status: &CaStatus) -> Result<(), Failure> {
    let old = Authorities::of(tls.files()).ok_or_else(|| refused("cannot read --tls-ca"))?;
    let current = Authorities::parse(&status.authorities).map_err(refused)?;
    let dropped = Authorities::parse(&status.retired).unwrap_or_default().without(&current);
    let new = old.clone().with(&current).without(&dropped);
    if let Some(path) = tls.files().ca.as_ref().filter(|_| new.pin() != old.pin()) {
        write(path, new.pem(), PRIVATE)?;
    }
    tls.reload().map_err(refused)
}

fn report(
    output: Output,
    tls: &Tls,
    status: &Reply<CaStatus>,
    skipped: &[String],
    mut next: Vec<String>,
) -> Result<(), Failure> {
    let file = tls.files().ca.clone().unwrap_or_default().display().to_string();
    let for_contexts = if status.phase == FINISHED {
        "For a context that has missed the new authority: holdfast context update --tls-ca ca.pem"
    } else {
        "Use each other context once. Any command that reaches the leader saves the new authority."
    };
    let for_others = [
        "For browsers, frameworks and other programs: holdfast ca export --file ca.pem",
        "For Java: holdfast ca export --file ca.p12",
        for_contexts,
        "For Prometheus: holdfast context prometheus --out prometheus",
        "For each scheduler on libmesos: holdfast ca issue HOST --out DIR",
    ];
    next.extend(for_others.map(str::to_owned));
    let result = if status.phase == FINISHED {
        next.extend(skipped.iter().map(|id| {
            format!("On agent {id}: remove /etc/holdfast/agent/ca.pem, and join with a new token.")
        }));
        next.push("Save the new keys: holdfast snapshot keys cluster.keys".to_owned());
        next.push("Copy no more files from the directory of `holdfast init`.".to_owned());
        "the cluster uses only the new authorities"
    } else {
        next.push("Check `holdfast context timers`, and then run: holdfast ca rotate".to_owned());
        "the cluster trusts the new authorities"
    };
    if output.is_data() {
        let mut json = status.json();
        json["next"] = json!(next);
        return print_data(output, &json);
    }
    print(&format!("{result}; updated {file}\n"))?;
    timers::print_steps(&next)
}

async fn issue(
    client: &mut Client,
    host: &str,
    out: &Path,
    ttl: Option<Duration>,
) -> Result<(), Failure> {
    let key_file = out.join("host-key.pem");
    let unusable = |reason| refused(format!("{}: {reason}", key_file.display()));
    let key = match edge::input::read_file(&key_file) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => generate_key(),
        other => other.map_err(|error| error.to_string()),
    };
    let key = key.map_err(unusable)?;
    let call = routes::issue_certificate(&build!(IssueCertificate {
        host: host.to_owned(),
        signing_request: SigningRequest::create(&key, host).map_err(unusable)?,
        ttl_seconds: ttl.map(|it| it.as_secs()),
    }));
    let own = decode::<CertificateChain>(client.execute(call.into()).await?)?;
    let authorities = client.get(routes::get_authorities()).await?;
    durable::create_dir_all(out, 0o700)
        .map_err(|it| refused(format!("{}: {it}", out.display())))?;
    write(&key_file, &key, PRIVATE)?;
    write(&out.join("ca.pem"), &authorities.pem, PRIVATE)?;
    write(&out.join("host.pem"), &own.pem, PRIVATE)
}

fn write(path: &Path, content: impl AsRef<[u8]>, mode_if_new: u32) -> Result<(), Failure> {
    let written = store(path, content, mode_if_new);
    written.map_err(|error| refused(format!("cannot write {}: {error}", path.display())))
}

fn refused(reason: impl std::fmt::Display) -> Failure {
    Failure::Refused(format!("ca: {reason}"))
}
