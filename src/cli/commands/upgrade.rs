//! `holdfast upgrade status|finish`. The status comes from each master, so it covers all releases.

use clap::Subcommand;
use edge::version::Release;
use master::state::command::level;
use schema::{Agent, FinishUpgrade, WithAttributes, routes};
use serde::Serialize;
use serde_json::{Value, json};

use super::status::{self, ServerStatus, responses};
use crate::cli::client::{Client, decode};
use crate::cli::listing::Listing;
use crate::cli::mutation::{Mutation, show_dry_run};
use crate::cli::output::abbreviate::shorten;
use crate::cli::output::human::count;
use crate::cli::output::{
    Output, Screen, escape, print, print_data, print_result, print_warnings, row,
};
use crate::exit::Failure;

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show whether the upgrade is finished, and the hosts on an older release
    #[command(after_help = "Example: holdfast upgrade status")]
    Status,
    /// Enable the features of the new release. No master can go back after that
    #[command(after_help = "Example: holdfast upgrade finish --dry-run")]
    Finish {
        /// Accepted for scripts; this command has no confirmation prompt
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        mutation: Mutation,
    },
}

/// The feature levels of the masters that answer.
#[derive(Debug, Clone, Copy)]
pub(super) struct Upgrade {
    active: u32,
    oldest: u32,
    newest: u32,
}

impl Upgrade {
    pub(super) fn of(servers: &[ServerStatus]) -> Option<Self> {
        let known = || responses(servers).map(|it| it.level_known);
        // A master that lags may not have applied the last rise.
        let active = responses(servers).map(|it| it.level).max()?;
        Some(Self { active, oldest: known().min()?, newest: known().max()? })
    }

    pub(super) const fn is_finished(self) -> bool {
        self.active >= self.newest
    }

    pub(super) fn json(self) -> Value {
        json!({"finished": self.is_finished(), "level": self.active, "level_known": self.newest})
    }

    pub(super) fn summary(self) -> String {
        let Self { active, oldest, newest } = self;
        if self.is_finished() {
            return format!("feature level {active} is active; there is no upgrade to finish\n");
        }
        let next = if active == level::FIRST {
            "it rises once every master has answered"
        } else if oldest < newest {
            "upgrade the other masters, then run: holdfast upgrade finish"
        } else {
            "the masters can go back until you run: holdfast upgrade finish"
        };
        format!("feature level {active} of {newest} is active; {next}\n")
    }
}

/// Runs a subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
) -> Result<(), Failure> {
    let servers = status::all(client).await;
    match command {
        Command::Status => {
            if responses(&servers).next().is_none() {
                // Fails with the cause and its exit code.
                client.get(routes::get_server()).await?;
            }
            let agents = agents(client, &servers).await;
            show(output, &servers, &agents)
        }
        Command::Finish { mutation, .. } => {
            check_releases(&servers)?;
            finish(client, output, &mutation).await
        }
    }
}

/// A process and the release that it runs.
#[derive(Debug, PartialEq, Serialize)]
struct Host {
    kind: &'static str,
    id: Value,
    host: String,
    /// Unknown for an agent that is not connected, or while the leader runs 0.6.0 or earlier.
    version: Option<String>,
}

/// Reads the agents' releases. The masters' ones are worth showing even if that fails.
async fn agents(client: &mut Client, servers: &[ServerStatus]) -> Vec<Host> {
    let route = routes::list_agents().returning::<Vec<WithAttributes<Agent>>>();
    let all = if status::is_leaderless(servers) {
        Err(Failure::NoLeader("no master knows a leader".to_owned()))
    } else {
        client.list(route).await
    };
    let all = all.map(|it| it.value).unwrap_or_else(|failure| {
        print_warnings(&[format!("cannot read the agents' releases: {}", failure.text())]);
        Vec::new()
    });
    let host = |WithAttributes { base, release, .. }: WithAttributes<Agent>| Host {
        kind: "agent",
        id: base.id.into(),
        host: base.hostname,
        version: release,
    };
    all.into_iter().map(host).collect()
}

/// Returns the newest release of any host, and the hosts that are known to run an earlier one.
fn older<'a>(hosts: &[&'a Host]) -> (Option<Release>, Vec<&'a Host>) {
    let release = |it: &Host| Release::of(it.version.as_ref()?);
    let newest = hosts.iter().filter_map(|it| release(it)).max();
    let is_older = |it: &&Host| release(it).is_some() && release(it) < newest;
    (newest, hosts.iter().copied().filter(is_older).collect())
}

fn show(output: Output, servers: &[ServerStatus], agents: &[Host]) -> Result<(), Failure> {
    let silent = || Failure::NoLeader("no master answers".to_owned());
    let upgrade = Upgrade::of(servers).ok_or_else(silent)?;
    let masters = Vec::from_iter(responses(servers).map(|it| Host {
        kind: "master",
        id: it.id.into(),
        host: tls::host(&it.advertise).to_owned(),
        version: Some(it.version.clone()),
    }));
    let (release, older) = older(&Vec::from_iter(masters.iter().chain(agents)));
    let unknown = Vec::from_iter(agents.iter().filter(|it| it.version.is_none()));
    if output.is_data() {
        let mut data = upgrade.json();
        data["release"] = json!(release.map(|it| it.to_string()));
        (data["older"], data["unknown"]) = (json!(older), json!(unknown));
        data["servers"] = status::list(servers).json;
        return print_data(output, &data);
    }
    let rows = servers.iter().map(|(address, status)| match status {
        Ok(it) => row![it.id, address, it.version, it.level_known],
        Err(error) => row!["", address, format!("({error})"), ""],
    });
    let table = Listing::new("ID, ADDRESS, VERSION, SUPPORTS", rows, Value::Null);
    let mut text = table.text(output, Screen::of_output())? + "\n";
    for Host { kind, id, host, version } in older {
        let id = id.as_str().map_or_else(|| id.to_string(), |it| shorten(it).to_string());
        let version = version.as_deref().unwrap_or_default();
        text += &(escape::line(format!("{kind} {id} on {host} still runs {version}")) + "\n");
    }
    if !unknown.is_empty() {
        text += &format!(
            "the release of {} is unknown; only a leader from 0.7.0 on knows it, and only while \
             the agent is connected\n",
            count(unknown.len(), "agent")
        );
    }
    print(&(text + &upgrade.summary()))
}

/// Names the masters that lack the route, and would only answer 404. The leader checks the rest.
fn check_releases(servers: &[ServerStatus]) -> Result<(), Failure> {
    let old = responses(servers).filter(|it| it.level_known < level::MANUAL_FINISH);
    let old: Vec<String> =
        old.map(|it| format!("master {} at {} runs {}", it.id, it.advertise, it.version)).collect();
    if old.is_empty() {
        return Ok(());
    }
    let old = old.join(", ");
    Err(Failure::Conflict(format!("cannot finish the upgrade: {old}; upgrade all masters first")))
}

async fn finish(client: &mut Client, output: Output, mutation: &Mutation) -> Result<(), Failure> {
    let call = routes::finish_upgrade(&FinishUpgrade::default());
    if mutation.is_dry_run() {
        return show_dry_run(&decode(mutation.submit(client, call).await?)?, output);
    }
    let done = mutation.execute(client, call).await?;
    let line = if done.level == done.previous_level {
        format!("the upgrade is already finished: feature level {} is active", done.level)
    } else {
        format!("upgrade finished: feature level {} is active", done.level)
    };
    let mut data = done.json();
    data["changed"] = json!(done.level != done.previous_level);
    print_result(output, &data, &line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_older_only_if_another_is_known_to_be_newer() {
        let [old, unnamed, unknown, new] =
            [Some("0.6.0"), Some("0.6.0 or earlier"), None, Some("0.10.0")].map(|it| Host {
                kind: "agent",
                id: Value::Null,
                host: String::new(),
                version: it.map(str::to_owned),
            });
        assert_eq!(older(&[&old, &unnamed, &unknown]), (Release::of("0.6.0"), vec![]));
        let all = [&old, &unnamed, &unknown, &new];
        assert_eq!(older(&all), (Release::of("0.10.0"), vec![&old, &unnamed]));
    }
}
