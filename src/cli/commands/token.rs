//! `holdfast token create|list|revoke`.

use std::io::IsTerminal as _;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use schema::{CreateMasterToken, CreateToken, CreatedToken, TokenStatus, build, routes};

use crate::cli::client::{Client, decode};
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::output::{Output, cell, print_result, row, time};
use crate::cli::{mutation, resolve};
use crate::exit::Failure;

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Print a token with which one host can run `holdfast join`
    #[command(after_help = "Example: holdfast token create")]
    Create(Create),
    /// List the tokens, and the hosts that have joined with them
    #[command(after_help = "Example: holdfast token list")]
    List(ListFlags),
    /// Revoke a token that is unused, or whose host is neither a member nor a registered agent
    #[command(after_help = "Example: holdfast token revoke 5f0c2a9be1d47733")]
    Revoke {
        /// Id from `holdfast token list`
        id: String,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Process {
    Agent,
    Master,
}

/// Flags of `token create`.
#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Processes that the host runs; a master's token gives full control of the cluster
    #[arg(long = "for", value_name = "KIND,…", value_delimiter = ',', default_value = "agent")]
    processes: Vec<Process>,
    /// Master (id, host or address) to remove once the new one votes
    #[arg(long, value_name = "MASTER")]
    replaces: Option<String>,
    /// Lifetime of the token, at most a day, or an hour for a master [default: 15m]
    #[arg(long, value_name = "DURATION", value_parser = mutation::duration)]
    ttl: Option<Duration>,
    /// Lifetime of each of the host's certificates [default: 30days; for a master, the leader's]
    #[arg(long, value_name = "DURATION", value_parser = mutation::duration)]
    certificate_ttl: Option<Duration>,
    /// Name or IP address at which others reach the host [default: the address that it joins from]
    #[arg(long)]
    host: Option<String>,
    /// Give the host the identity of this agent (id, id suffix or hostname), which has lost its key
    #[arg(long)]
    agent: Option<String>,
}

/// Runs the subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
) -> Result<(), Failure> {
    match command {
        Command::Create(flags) => create(client, output, flags).await,
        Command::List(view) => {
            let fetch = async |client: &mut Client| {
                let all = client.get(routes::list_tokens()).await?;
                let columns = "ID, STATE, EXPIRES, HOST, PRINCIPAL";
                Ok(Listing::new(columns, all.iter().map(cells), all.json()))
            };
            view.show(client, output, fetch).await
        }
        Command::Revoke { id } => {
            let response = client.execute(routes::revoke_token(&id).into()).await?;
            let json = decode::<TokenStatus>(response)?.json();
            print_result(output, &json, &format!("token {id} revoked"))
        }
    }
}

fn cells(it: &TokenStatus) -> Vec<String> {
    row![it.id, it.state, time::date(it.expires_at), cell(&it.host), cell(&it.principal)]
}

async fn create(client: &mut Client, output: Output, flags: Create) -> Result<(), Failure> {
    let is_master = flags.processes.contains(&Process::Master);
    if flags.replaces.is_some() && !is_master {
        return Err(Failure::Usage("token create: --replaces needs --for master".to_owned()));
    }
    let body = CreateToken {
        ttl_seconds: flags.ttl.map(|it| it.as_secs()),
        certificate_ttl_seconds: flags.certificate_ttl.map(|it| it.as_secs()),
        host: flags.host,
        agent_id: match flags.agent {
            Some(name) => Some(resolve::agent::entry(client, &name).await?.id),
            None => None,
        },
    };
    let call = if is_master {
        routes::create_master_token(&build!(CreateMasterToken {
            ttl_seconds: body.ttl_seconds,
            certificate_ttl_seconds: body.certificate_ttl_seconds,
            host: body.host,
            agent_id: body.agent_id,
            replaces: match flags.replaces {
                Some(name) => Some(resolve::master::resolve(client, &name).await?),
                None => None,
            },
            with_agent: flags.processes.contains(&Process::Agent),
        }))
    } else {
        routes::create_token(&body)
    };
    let created = decode::<CreatedToken>(client.execute(call.into()).await?)?;
    print_result(output, &created.json(), &created.token)?;
    if let Some(master) = client.api().leader().filter(|_| std::io::stdout().is_terminal()) {
        anstream::eprintln!("\nBefore {}, run on the new host:", time::date(created.expires_at));
        anstream::eprintln!("  holdfast join {master} --token {}", created.token);
    }
    Ok(())
}
