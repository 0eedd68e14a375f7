//! `holdfast token create|list|revoke`.

use std::io::IsTerminal as _;
use std::time::Duration;

use clap::{Args, Subcommand};
use schema::{CreateToken, CreatedToken, TokenStatus, routes};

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
    /// Revoke a token that is unused, or whose host has no registered agent
    #[command(after_help = "Example: holdfast token revoke 5f0c2a9be1d47733")]
    Revoke {
        /// Id from `holdfast token list`
        id: String,
    },
}

/// Flags of `token create`.
#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Lifetime of the token, at most a day [default: 15m]
    #[arg(long, value_name = "DURATION", value_parser = mutation::duration)]
    ttl: Option<Duration>,
    /// Lifetime of each of the agent's certificates [default: 30days]
    #[arg(long, value_name = "DURATION", value_parser = mutation::duration)]
    certificate_ttl: Option<Duration>,
    /// Name or IP address at which others reach the agent [default: the address that it joins from]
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
    let body = CreateToken {
        ttl_seconds: flags.ttl.map(|it| it.as_secs()),
        certificate_ttl_seconds: flags.certificate_ttl.map(|it| it.as_secs()),
        host: flags.host,
        agent_id: match flags.agent {
            Some(name) => Some(resolve::agent::entry(client, &name).await?.id),
            None => None,
        },
    };
    let created =
        decode::<CreatedToken>(client.execute(routes::create_token(&body).into()).await?)?;
    print_result(output, &created.json(), &created.token)?;
    if let Some(master) = client.api().leader().filter(|_| std::io::stdout().is_terminal()) {
        anstream::eprintln!("\nBefore {}, run on the new host:", time::date(created.expires_at));
        anstream::eprintln!("  holdfast join {master} --token {}", created.token);
    }
    Ok(())
}
