//! `holdfast principal create|update|list|rotate|delete`.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use agent_protocol::account::check_name;
use agent_protocol::rotated::AGENT_PREFIX;
use clap::{ArgMatches, Subcommand};
use client::{Credential, Request};
use durable::Draft;
use edge::auth::secret_digest;
use rand::distr::{Alphanumeric, SampleString as _};
use reqwest::{Method, StatusCode};
use schema::{
    CreatePrincipal, DryRun, PrincipalStatus, RotatePrincipal, SetFrameworkPrincipal, SetTeam,
    build, routes,
};
use serde_json::json;
use tokio::task::JoinSet;

use super::context::{CA_DATA, SECRET};
use super::own_secret::{self, OwnFile};
use crate::cli::client::context::CONTEXTS;
use crate::cli::client::{Client, decode};
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::output::{Output, cell, print, print_data, print_result, row, time};
use crate::exit::Failure;

/// 190 bits.
const SECRET_LENGTH: usize = 32;
/// The principal with which `holdfast init add` lets a master join.
const JOIN: &str = "join";
/// The longest wait for the followers to accept a new secret.
const FOLLOWER_WAIT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a principal, and print a context with its secret for `holdfast context import`
    #[command(after_help = "Example: holdfast principal create alice --role ads --user ads")]
    Create {
        /// Name of the principal
        #[arg(value_parser = name)]
        name: String,
        /// The roles whose services, volumes, secrets and backups it manages, never as root
        #[arg(long, value_name = "ROLE,...")]
        #[arg(required_unless_present_any = ["admin", "drill", "heal"])]
        role: Option<String>,
        /// Confine the role's team to this Unix user, and to those that it has; may be repeated
        #[arg(long, value_name = "NAME", value_delimiter = ',')]
        user: Vec<String>,
        /// Let it only view the role and read its logs
        #[arg(long)]
        read_only: bool,
        /// Let it do everything, on masters and agents
        #[arg(long, conflicts_with_all = ["role", "user", "read_only"])]
        admin: bool,
        /// Let it only run `holdfast drill live`
        #[arg(long, conflicts_with_all = ["role", "user", "read_only", "admin"])]
        drill: bool,
        /// Let it only run `holdfast heal`
        #[arg(long, conflicts_with_all = ["role", "user", "read_only", "admin", "drill"])]
        #[arg(conflicts_with = "framework")]
        heal: bool,
        /// Let it only run a framework, in the roles of --role and as the users of --user
        #[arg(long, requires = "user", conflicts_with_all = ["read_only", "admin", "drill"])]
        framework: bool,
        /// Let a driver of libmesos use it; the masters then keep its secret, encrypted
        #[arg(long, requires = "framework")]
        libmesos: bool,
        /// Write the context to this private file, which a failed command leaves as it is
        #[arg(short, long, value_name = "FILE")]
        file: Option<PathBuf>,
    },
    /// Change the roles or users of a framework's principal, which keeps its secret
    #[command(after_help = "Example: holdfast principal update web --role shop,ads")]
    Update {
        /// Name of the principal
        name: String,
        /// All its roles
        #[arg(long, value_name = "ROLE,...", value_delimiter = ',')]
        #[arg(required_unless_present = "user")]
        role: Option<Vec<String>>,
        /// All Unix users as which it may run tasks; may be repeated
        #[arg(long, value_name = "NAME", value_delimiter = ',')]
        user: Option<Vec<String>>,
    },
    /// List the principals and the services that they own
    #[command(after_help = "Example: holdfast principal list")]
    List(ListFlags),
    /// Revoke a principal's secret, and print a context with a new one
    #[command(after_help = "Example: holdfast principal rotate alice")]
    Rotate {
        /// Name of the principal
        #[arg(required_unless_present = "hosts")]
        name: Option<String>,
        /// Retire the secrets that `holdfast init` gave to hosts, which then use only certificates
        #[arg(long, conflicts_with_all = ["name", "libmesos", "file"])]
        hosts: bool,
        /// Let a framework's driver of libmesos use the new secret [default: as before]
        #[arg(long)]
        libmesos: bool,
        /// Write the context to this private file, which a failed command leaves as it is
        #[arg(short, long, value_name = "FILE")]
        file: Option<PathBuf>,
    },
    /// Delete a principal, and end its streams and sessions
    #[command(after_help = "Example: holdfast principal delete alice --new-owner bob")]
    Delete {
        /// Name of the principal
        name: String,
        /// The principal that takes over its services, which keep running
        #[arg(long, value_name = "NAME")]
        new_owner: Option<String>,
    },
}

fn name(text: &str) -> Result<String, String> {
    check_name(text).map(|()| text.to_owned())
}

/// Runs the subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
    matches: &ArgMatches,
) -> Result<(), Failure> {
    let pending = OwnFile::of(client, matches).and_then(|it| it.pending()).filter(
        |it| matches!(&command, Command::Rotate { name: Some(name), .. } if *name == it.principal),
    );
    let secret = pending.map_or_else(new_secret, |it| it.secret);
    let secret_sha256 = secret_digest(&secret);
    let (request, principal, draft) = match command {
        Command::Create { name, role, user, framework: true, libmesos, file, .. } => {
            let draft = file.as_deref().map(prepare_file).transpose()?;
            let roles = role.map(|it| it.split(',').map(str::to_owned).collect());
            let (users, secret) = (Some(user), Some(secret.clone()));
            let body = build!(SetFrameworkPrincipal { roles, users, secret, libmesos });
            (routes::set_framework_principal(&name, &body), name, draft)
        }
        Command::Update { name, role, user } => {
            let body = build!(SetFrameworkPrincipal { roles: role, users: user });
            send(client, routes::set_framework_principal(&name, &body).into()).await?;
            let line = format!("principal {name} updated");
            return print_result(output, &json!({"name": name}), &line);
        }
        Command::Create { name, role, user, read_only, admin, drill, heal, file, .. } => {
            let draft = file.as_deref().map(prepare_file).transpose()?;
            let body = build!(CreatePrincipal {
                name,
                role,
                read_only,
                admin,
                drill,
                heal,
                secret_sha256
            });
            if !user.is_empty() {
                add_users(client, &body, user).await?;
            }
            (routes::create_principal(&body), body.name, draft)
        }
        Command::Rotate { name: None, .. } => return retire_hosts(client, output).await,
        Command::Rotate { name: Some(name), libmesos, file, .. } => {
            let draft = file.as_deref().map(prepare_file).transpose()?;
            let all = client.get(routes::list_principals()).await?.value;
            let old = all.into_iter().find(|it| it.name == name).and_then(|it| it.framework);
            let request = if libmesos || old.is_some_and(|it| it.libmesos) {
                let body =
                    build!(SetFrameworkPrincipal { secret: Some(secret.clone()), libmesos: true });
                routes::set_framework_principal(&name, &body)
            } else {
                routes::rotate_principal(&name, &RotatePrincipal { secret_sha256 })
            };
            (request, name, draft)
        }
        Command::List(view) => {
            let fetch = async |client: &mut Client| {
                Ok(list(&client.get(routes::list_principals()).await?.value))
            };
            return view.show(client, output, fetch).await;
        }
        Command::Delete { name, new_owner } => {
            let query = new_owner.as_deref().map(|owner| ("new_owner", owner));
            send(client, routes::delete_principal(&name).query(query).into()).await?;
            let result = json!({"name": name, "new_owner": new_owner});
            return print_result(output, &result, &format!("principal {name} deleted"));
        }
    };
    let credential = Credential { principal, secret };
    set_secret(client, output, matches, request.into(), credential, draft).await
}

fn new_secret() -> String {
    Alphanumeric.sample_string(&mut rand::rng(), SECRET_LENGTH)
}

/// Gives the principals of hosts secrets that nobody keeps.
async fn retire_hosts(client: &mut Client, output: Output) -> Result<(), Failure> {
    let all = client.get(routes::list_principals()).await?.value;
    let mut retired = Vec::new();
    for name in [AGENT_PREFIX, JOIN] {
        let is_meant = |it: &str| it == name || name == AGENT_PREFIX && it.starts_with(name);
        let names = all.iter().map(|it| it.name.as_str()).filter(|it| is_meant(it));
        let names: Vec<_> = names.collect();
        if !names.is_empty() {
            let body = RotatePrincipal { secret_sha256: secret_digest(&new_secret()) };
            send(client, routes::rotate_principal(name, &body).into()).await?;
        }
        retired.extend(names);
    }
    let line = format!("retired the secrets of hosts: {}", retired.len());
    print_result(output, &json!({"retired": retired}), &line)
}

/// Sends the rotation of the caller's own secret, after which it cannot simply try again. `text` is
/// the new context.
async fn rotate_own(
    client: &mut Client,
    request: Request,
    file: Option<OwnFile>,
    (new, text): (&Credential, &str),
) -> Result<(), Failure> {
    let is_repeated = file.as_ref().is_some_and(|it| it.pending().is_some());
    let file = file.filter(|it| it.prepare(new).is_ok());
    // If the answer is lost, the client repeats the call with a secret that is then refused.
    if let Err(failure) = send(client, request).await
        && !own_secret::has_taken_effect(client, new).await
    {
        let is_refused = matches!(failure, Failure::Refused(_) | Failure::Conflict(_))
            && !is_repeated
            && client.get(routes::list_principals()).await.is_ok();
        match file {
            // A file that is left over only makes later commands check it.
            Some(file) if is_refused => drop(file.discard()),
            Some(_) => anstream::eprintln!("note: if the secret changes, the next command uses it"),
            None if is_refused => {}
            None => anstream::eprint!("note: if the secret changes, this context has it:\n{text}"),
        }
        return Err(failure);
    }
    match file.map(|it| (it.commit(new), it.path().display().to_string())) {
        Some((Ok(()), path)) => anstream::eprintln!("note: {path} has the new secret"),
        Some((Err(_), _)) | None => {
            anstream::eprintln!("warning: your own secret has changed; import the new context");
        }
    }
    Ok(())
}

/// Sends the request that sets a secret, and prints or writes its context.
async fn set_secret(
    client: &mut Client,
    output: Output,
    matches: &ArgMatches,
    request: Request,
    Credential { principal, secret }: Credential,
    draft: Option<Draft>,
) -> Result<(), Failure> {
    // Built and written first, because a failure after the change would lose the secret.
    let masters = client.lasting_masters().await;
    let mut context = json!({"master": masters, "principal": principal, SECRET: secret});
    if let Some(certificates) = authority(matches)? {
        context[CA_DATA] = certificates.into();
    }
    let text = toml::to_string(&json!({CONTEXTS: {principal.as_str(): context}}));
    let text = text.map_err(|error| Failure::Refused(error.to_string()))?;
    let text = format!("# For `holdfast context import`. The secret is not shown again.\n{text}");
    if let Some(mut file) = draft.as_ref().map(Draft::file) {
        let written = file.write_all(text.as_bytes());
        written.map_err(|error| Failure::Refused(format!("--file: {error}")))?;
    }
    let new = Credential { principal: principal.clone(), secret };
    let is_rotation = matches.subcommand().and_then(|it| it.1.subcommand_name()) == Some("rotate");
    if is_rotation && client.credential().is_some_and(|it| it.principal == principal) {
        let file = OwnFile::of(client, matches);
        Box::pin(rotate_own(client, request, file, (&new, &text))).await?;
    } else {
        send(client, request).await?;
    }
    let written = draft.map(Draft::commit);
    wait_for_followers(client, new).await;
    match written {
        Some(Ok(())) => {
            let line = format!("context of principal {principal} written");
            print_result(output, &json!({"principal": principal}), &line)
        }
        Some(Err(error)) => Err(Failure::Refused(format!(
            "--file: {error}; the new secret is lost, so run: holdfast principal rotate {principal}"
        ))),
        None if output.is_data() => print_data(output, &context),
        None => print(&text),
    }
}

/// Starts the replacement of `--file`, so that an unusable path fails before the change.
fn prepare_file(path: &Path) -> Result<Draft, Failure> {
    let usage = |reason: String| Failure::Usage(format!("--file {}: {reason}", path.display()));
    let is_other = path.symlink_metadata().is_ok_and(|it| !it.is_file());
    if is_other || path == Path::new("-") || path.to_string_lossy().ends_with('/') {
        return Err(usage("expected a regular file".to_owned()));
    }
    Draft::create_concurrent(path, 0o600).map_err(|error| usage(error.to_string()))
}

/// Adds users to the team of a new principal. That comes first, so that it is never unconfined.
async fn add_users(
    client: &mut Client,
    principal: &CreatePrincipal,
    mut users: Vec<String>,
) -> Result<(), Failure> {
    let Some(role) = principal.role.as_ref().filter(|it| !it.contains(',')) else {
        let text = "--user needs exactly one role; give each its own with `holdfast team set`";
        return Err(Failure::Usage(text.to_owned()));
    };
    let trial = routes::create_principal(principal).flag("dry_run", true);
    let verdict: DryRun = decode(client.execute(trial.into()).await?)?.value;
    // The request itself then gives the reason, and the team stays as it was.
    if !verdict.would_be_accepted {
        return send(client, routes::create_principal(principal).into()).await;
    }
    let teams = client.get(routes::list_teams()).await?.value;
    users.extend(teams.into_iter().filter(|it| it.role == *role).flat_map(|it| it.users));
    let mut team = SetTeam::default();
    (team.role, team.users) = (role.clone(), Some(users));
    send(client, routes::set_team(&team).into()).await
}

async fn send(client: &mut Client, request: Request) -> Result<(), Failure> {
    client.execute(request.may_take(Duration::ZERO)).await.map(drop)
}

/// Returns the certificates that this command trusts, without any key in the same file.
fn authority(matches: &ArgMatches) -> Result<Option<String>, Failure> {
    let path = ["tls_ca", "tls_cert"].into_iter().find_map(|id| matches.get_one::<PathBuf>(id));
    let Some(path) = path else { return Ok(None) };
    let text = edge::input::read_file(path)
        .map_err(|error| Failure::Usage(format!("{}: {error}", path.display())))?;
    let (begin, end) = ("-----BEGIN CERTIFICATE-----", "-----END CERTIFICATE-----");
    let bodies = text.split(begin).skip(1).filter_map(|rest| rest.split_once(end));
    Ok(Some(bodies.map(|(body, _)| format!("{begin}{body}{end}\n")).collect()))
}

/// A follower authenticates a request before it redirects it, and lags behind the leader.
async fn wait_for_followers(client: &Client, credential: Credential) {
    let transport = client.api().transport().clone().with_credential(credential);
    let checks = client.masters().iter().map(|address| {
        let (url, transport) = (transport.url(address, "/api/v1/principals"), transport.clone());
        async move {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                let response = transport.builder(Method::GET, &url).send().await;
                if !response.is_ok_and(|it| it.status() == StatusCode::UNAUTHORIZED) {
                    return;
                }
            }
        }
    });
    let _lagging =
        tokio::time::timeout(FOLLOWER_WAIT, checks.collect::<JoinSet<()>>().join_all()).await;
}

fn list(principals: &[PrincipalStatus]) -> Listing {
    let rows = principals.iter().map(|it| {
        let updated = cell(&it.updated_at.map(time::date));
        if let Some(own) = &it.framework {
            let access = format!("framework as {}", own.users.join(","));
            return row![it.name, access, own.roles.join(","), it.state, updated, ""];
        }
        let access = if it.drill {
            "drill"
        } else if it.heal {
            "heal"
        } else {
            it.access.as_str()
        };
        row![it.name, access, cell(&it.role), it.state, updated, it.services.join(",")]
    });
    Listing::new("NAME, ACCESS, ROLE, STATE, UPDATED, SERVICES", rows, json!(principals))
}
