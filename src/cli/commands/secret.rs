//! `holdfast secret set|list|delete|rekey`.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use clap::{Args, Subcommand};
use client::{Reply, Request};
use master::state::services::definition::check_name;
use master::state::services::secrets::VALUE_BYTES_MAX;
use schema::routes::{self, Endpoint};
use schema::{SecretResponse, SecretStatus, ServiceResponse, SetSecret};
use serde::de::DeserializeOwned;
use serde_json::json;

use super::service::wait;
use crate::cli::client::{Client, decode};
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation;
use crate::cli::output::{Output, print_line, print_result, row, time};
use crate::exit::{DETAIL_INDENT, Failure};

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a secret, or change it and update the services that use it
    #[command(after_help = "Example: holdfast secret set db-password --role db --from-file pw.txt")]
    Set(Set),
    /// List the secrets, without their values
    #[command(after_help = "Example: holdfast secret list")]
    List {
        /// Only the secrets of this role
        #[arg(long)]
        role: Option<String>,
        #[command(flatten)]
        view: ListFlags,
    },
    /// Delete a secret that no service uses
    #[command(after_help = "Example: holdfast secret delete db-password --role db")]
    Delete {
        /// Name of the secret
        #[arg(value_parser = name)]
        name: String,
        /// Its role; required if several roles have a secret of this name
        #[arg(long)]
        role: Option<String>,
        /// Delete it although backups cannot be read without it
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        write: Write,
    },
    /// Encrypt all secrets under the first key of the leader's key file; restarts nothing
    #[command(after_help = "Example: holdfast secret rekey")]
    Rekey {
        /// Count the values under other keys without changing them
        #[arg(long)]
        dry_run: bool,
    },
}

/// Flags of `secret set`.
#[derive(Debug, Args)]
pub(crate) struct Set {
    /// Name of the secret
    #[arg(value_parser = name)]
    name: String,
    /// The role whose services may use it
    #[arg(long)]
    role: String,
    /// The file with the value; - reads standard input
    #[arg(long, value_name = "FILE")]
    from_file: PathBuf,
    /// Set it although the leader cannot decrypt the existing secrets, after the loss of their key
    #[arg(long)]
    force: bool,
    /// Wait until the services that use it are up to date and healthy
    #[arg(long)]
    wait: bool,
    /// Maximum time to wait; the updates continue
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = mutation::duration)]
    timeout: Duration,
    #[command(flatten)]
    write: Write,
}

/// Flags of the subcommands that change one secret.
#[derive(Debug, Args)]
#[command(arg = mutation::key_flag())]
pub(crate) struct Write {
    /// Show the changes without executing anything
    #[arg(long)]
    dry_run: bool,
}

impl Write {
    async fn send<T: DeserializeOwned>(
        &self,
        client: &mut Client,
        endpoint: Endpoint<T, T>,
    ) -> Result<Reply<T>, Failure> {
        let request = Request::from(endpoint.flag("dry_run", self.dry_run));
        let request = client.keyed(request, self.dry_run);
        decode(client.execute(request.may_take(Duration::ZERO)).await?)
    }
}

fn name(text: &str) -> Result<String, String> {
    check_name(text).map(|()| text.to_owned())
}

/// Runs the subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
) -> Result<(), Failure> {
    match command {
        Command::Set(flags) => set(client, output, flags).await,
        Command::List { role, view } => {
            let fetch = async |client: &mut Client| {
                let mut secrets = client.get(routes::list_secrets()).await?.value;
                secrets.retain(|it| role.as_ref().is_none_or(|role| it.role == *role));
                Ok(list(&secrets))
            };
            view.show(client, output, fetch).await
        }
        Command::Delete { name, role, force, write } => {
            let role = match role {
                Some(role) => role,
                None => {
                    let found = only_role(&client.get(routes::list_secrets()).await?.value, &name);
                    client.recall("role", found).await?
                }
            };
            let endpoint = routes::delete_secret(&name).query([("role", role.as_str())]);
            print_change(output, &write.send(client, endpoint.flag("force", force)).await?)
        }
        Command::Rekey { dry_run } => {
            let result = Write { dry_run }.send(client, routes::rekey_secrets()).await?;
            let verb = if dry_run { "to encrypt" } else { "encrypted" };
            let line = format!("values {verb} again: {}", result.rekeyed);
            print_result(output, &result.json(), &line)
        }
    }
}

async fn set(client: &mut Client, output: Output, flags: Set) -> Result<(), Failure> {
    let Set { name, role, from_file, force, wait, timeout, write } = flags;
    let body = self::from_file(&name, &role, &from_file)?;
    let result = write.send(client, routes::set_secret(&body).flag("force", force)).await?;
    print_change(output, &result)?;
    let begin = Instant::now();
    for update in result.updates.iter().filter(|_| wait && !write.dry_run) {
        let left = timeout.saturating_sub(Duration::from_secs(begin.elapsed().as_secs()));
        let change = ServiceResponse {
            name: update.service.clone(),
            change: result.change,
            revision: update.revision,
            differences: Vec::new(),
            dry_run: false,
        };
        wait::until_done(client, &change, &wait::Goal::default(), left).await?;
    }
    Ok(())
}

/// Builds the request that sets a secret to the contents of a file.
pub(super) fn from_file(name: &str, role: &str, file: &Path) -> Result<SetSecret, Failure> {
    let value = read(file).map_err(|it| Failure::Usage(format!("{}: {it}", file.display())))?;
    Ok(SetSecret {
        name: name.into(),
        role: role.into(),
        value_base64: BASE64_STANDARD.encode(value),
    })
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let source: Box<dyn Read> =
        if path == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(path)?) };
    let mut value = Vec::new();
    if source.take(VALUE_BYTES_MAX as u64 + 1).read_to_end(&mut value)? > VALUE_BYTES_MAX {
        return Err(io::Error::other(format!("too large; the limit is {VALUE_BYTES_MAX} bytes")));
    }
    Ok(value)
}

fn only_role(secrets: &[SecretStatus], name: &str) -> Result<String, Failure> {
    let named = secrets.iter().filter(|it| it.name == name);
    match named.map(|it| it.role.as_str()).collect::<Vec<_>>().as_slice() {
        [] => Err(Failure::Refused(format!("secret '{name}' does not exist"))),
        [role] => Ok((*role).to_owned()),
        roles => Err(Failure::Usage(format!(
            "the roles {} have a secret '{name}'; choose one with --role",
            roles.join(", ")
        ))),
    }
}

fn print_change(output: Output, result: &Reply<SecretResponse>) -> Result<(), Failure> {
    let SecretResponse { name, role, change, updates, dry_run, .. } = &result.value;
    let (verb, updated) = if *dry_run { ("would be ", "would be") } else { ("", "is being") };
    print_result(output, &result.json(), &format!("secret {name} of role {role} {verb}{change}"))?;
    for update in updates.iter().filter(|_| !output.is_data()) {
        print_line(&format!("{DETAIL_INDENT}service {} {updated} updated", update.service))?;
    }
    Ok(())
}

fn list(secrets: &[SecretStatus]) -> Listing {
    let rows = secrets.iter().map(|it| {
        let (updated, users) = (time::date(it.updated_at), it.used_by.join(","));
        row![it.name, it.role, it.version, updated, users, it.key_id]
    });
    Listing::new("NAME, ROLE, VERSION, UPDATED, USED BY | KEY", rows, json!(secrets))
}
