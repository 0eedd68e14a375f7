//! `holdfast status`: every master, how many the cluster can lose, a summary of the agents, and the
//! last drill.

use std::collections::BTreeSet;

use schema::mesos::Raw;
use schema::{
    Absence, AbsenceKind, Agent, AgentActivation, DrillResults, Fitness, FitnessState, Server,
    WithAbsence, routes,
};
use serde_json::json;

use super::drill::results;
use super::upgrade::Upgrade;
use crate::cli::client::Client;
use crate::cli::listing::Listing;
use crate::cli::output::human::count;
use crate::cli::output::{Output, Screen, escape, print, row};
use crate::cli::resolve::agent::describe_absence;
use crate::cli::resource;
use crate::cli::watch::Watch;
use crate::exit::Failure;

/// Maximum number of absent agents that the text names.
const ABSENCES_MAX: usize = 10;

/// A master's address, and its status or the error of the query.
pub(super) type ServerStatus = (String, Result<Raw<Server>, String>);

/// Runs the command.
pub(crate) async fn run(client: &mut Client, output: Output, watch: &Watch) -> Result<(), Failure> {
    let fetch = async |client: &mut Client| {
        let servers = all(client).await;
        let agents = if is_leaderless(&servers) {
            Err(Failure::NoLeader("no master knows a leader".to_owned()))
        } else {
            client.list(routes::list_agents().returning::<Vec<WithAbsence<Agent>>>()).await
        };
        match agents {
            Ok(agents) => {
                let drills = results::read(client).await.ok().map(|it| it.value);
                text(output, &servers, Some(&agents.value), &fitness(client).await, drills.as_ref())
            }
            // Print the masters before the error, since their state explains it.
            Err(failure) => {
                print(&text(output, &servers, None, &Fitness::default(), None)?).and(Err(failure))
            }
        }
    };
    watch.show(client, fetch).await
}

/// Reads which masters could lead. All is unknown if that fails, as with an earlier release.
pub(super) async fn fitness(client: &mut Client) -> Fitness {
    client.get(routes::get_fitness()).await.map(|it| it.value).unwrap_or_default()
}

fn tolerance(fitness: &Fitness) -> String {
    let text = match fitness.failures_tolerated {
        None => "it is unknown how many masters the cluster can lose".to_owned(),
        Some(1) => "the cluster can lose 1 master".to_owned(),
        Some(count) => format!("the cluster can lose {count} masters"),
    };
    let obstacles = fitness.masters.iter().filter_map(|it| {
        Some(format!("master {} is no spare: {}\n", it.id, escape::line(it.obstacle.as_ref()?)))
    });
    let are_all_fit = fitness.masters.iter().all(|it| it.state == FitnessState::Fit);
    obstacles.collect::<String>()
        + &text
        + if are_all_fit { "\n" } else { " (see: holdfast doctor)\n" }
}

/// Whether some masters answer, and none of them knows a leader.
pub(super) fn is_leaderless(servers: &[ServerStatus]) -> bool {
    responses(servers).next().is_some() && responses(servers).all(|server| server.leader.is_none())
}

pub(super) fn responses(servers: &[ServerStatus]) -> impl Iterator<Item = &Raw<Server>> {
    servers.iter().filter_map(|(_, status)| status.as_ref().ok())
}

fn text(
    output: Output,
    servers: &[ServerStatus],
    agents: Option<&[WithAbsence<Agent>]>,
    fitness: &Fitness,
    drills: Option<&DrillResults>,
) -> Result<String, Failure> {
    let all = agents.unwrap_or_default();
    let active = all.iter().filter(|it| it.connected && it.activation == AgentActivation::Active);
    let (total, active) = (all.len(), active.count());
    let resources = all.iter().flat_map(|it| &it.total);
    let roles = resources.clone().filter_map(|it| it.reservations.last()?.role.as_ref());
    let roles = roles.collect::<BTreeSet<_>>().len();
    let volumes = resource::count_volumes(resources);
    let mut absences: Vec<_> = all.iter().filter_map(|it| it.absence.as_ref()).collect();
    absences.sort_by_key(|it| it.kind == AbsenceKind::Planned);
    let upgrade = Upgrade::of(servers);
    if output.is_data() {
        let counts = json!({"total": total, "active": active, "roles": roles, "volumes": volumes});
        let drills = drills.map(|it| {
            json!({"last_passed": it.last_passed, "failing": it.failing, "overdue": it.overdue})
        });
        return output.data(
            &json!({"servers": list(servers).json, "agents": agents.map(|_| counts),
            "failures_tolerated": fitness.failures_tolerated, "drills": drills,
            "upgrade": upgrade.map(Upgrade::json), "absences": agents.map(|_| absences)}),
        );
    }
    let masters = list(servers).text(output, Screen::of_output())?;
    let counts = format!(
        "\n{} ({active} active), {} with reservations, {}\n{}",
        count(total, "agent"),
        count(roles, "role"),
        count(volumes, "volume"),
        absence_lines(&absences)
    );
    let mut notes = drills.map(results::summary).unwrap_or_default();
    notes.extend(upgrade.filter(|it| !it.is_finished()).map(Upgrade::summary));
    Ok(if agents.is_some() { masters + &counts + &tolerance(fitness) + &notes } else { masters })
}

fn absence_lines(all: &[&Absence]) -> String {
    let named = all.iter().take(ABSENCES_MAX).map(|it| escape::line(describe_absence(it)));
    let more = all.len().saturating_sub(ABSENCES_MAX);
    let more = (more > 0).then(|| format!("and {more} more; see: holdfast agent list"));
    named.chain(more).map(|line| ["  ", line.as_str(), "\n"].concat()).collect()
}

/// The masters alone: `holdfast server status`.
pub(crate) fn list(servers: &[ServerStatus]) -> Listing {
    let json = servers.iter().map(|(address, status)| match status {
        Ok(server) => json!({"address": address, "server": server}),
        Err(error) => json!({"address": address, "error": error}),
    });
    let rows = servers.iter().map(|(address, status)| match status {
        Ok(it) if it.quarantine.is_some() => {
            row![it.id, it.role, address, it.term, it.applied, "(diverged, rebuilding)"]
        }
        Ok(it) => {
            row![it.id, it.role, address, it.term, it.applied, format!("{:.12}", it.digest.sha256)]
        }
        Err(error) => row!["", format!("({error})"), address, "", "", ""],
    });
    Listing::new("ID, ROLE, ADDRESS, TERM, APPLIED, DIGEST", rows, json.collect())
}

/// Queries the configured masters and the members that they report.
pub(crate) async fn all(client: &mut Client) -> Vec<ServerStatus> {
    let mut servers = Vec::new();
    for index in 0.. {
        let Some(address) = client.masters().get(index).cloned() else { break };
        // A master may be configured under a name other than its advertised address.
        if responses(&servers).any(|server| server.advertise == address) {
            continue;
        }
        let status = client.probe(&address, routes::get_server()).await;
        if let Ok(server) = &status {
            client.add_peers(server);
        }
        servers.push((address, status));
    }
    servers
}
