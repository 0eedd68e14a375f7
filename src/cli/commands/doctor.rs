//! `holdfast doctor`: queries every master, prints their status and reports the findings of the
//! `doctor` crate.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use doctor::{Finding, Master, Severity, Survey};
use schema::routes;
use serde_json::{Value, json};

use crate::cli::client::Client;
use crate::cli::output::{Output, escape, human, print, print_data, table};
use crate::exit::Failure;

/// Requests per master; the first one also pays for the connection.
const ROUNDS: usize = 5;

/// Width at which findings are wrapped.
const COLUMNS: usize = 80;

/// Runs the command.
pub(crate) async fn run(client: &mut Client, output: Output) -> Result<(), Failure> {
    let cluster = gather(client).await?;
    let findings = doctor::examine(&cluster, now());
    if output.is_data() {
        print_data(output, &report(&cluster, &findings))?;
    } else {
        print(&render(&cluster.masters))?;
        print("\n")?;
        for finding in &findings {
            print(&text(finding))?;
        }
    }
    let count = |severity| findings.iter().filter(|finding| finding.severity == severity).count();
    match (count(Severity::Problem), cluster.leader()) {
        (_, None) => Err(Failure::NoLeader("no master that was asked knows a leader".to_owned())),
        (0, Some(_)) if output.is_data() => Ok(()),
        (0, Some(_)) => {
            let (masters, agents) = (
                cluster.masters.iter().filter(|it| it.response.is_ok()).count(),
                cluster.agent_count,
            );
            let verdict = match count(Severity::Warning) {
                0 => "all is well".to_owned(),
                1 => "found 1 warning".to_owned(),
                count => format!("found {count} warnings"),
            };
            print(&format!("{verdict} (masters: {masters}, agents: {agents})\n"))
        }
        (1, Some(_)) => Err(Failure::Refused("found 1 problem".to_owned())),
        (count, Some(_)) => Err(Failure::Refused(format!("found {count} problems"))),
    }
}

/// Returns the masters' addresses and the JSON report, for the support bundle.
pub(super) async fn examine(client: &mut Client) -> Result<(Vec<String>, Value), Failure> {
    let cluster = gather(client).await?;
    let report = report(&cluster, &doctor::examine(&cluster, now()));
    Ok((cluster.masters.into_iter().map(|master| master.address).collect(), report))
}

fn report(cluster: &Survey, findings: &[Finding]) -> Value {
    let masters: Vec<Value> = cluster.masters.iter().map(json).collect();
    let findings: Vec<Value> = findings.iter().map(Finding::json).collect();
    json!({"masters": masters, "findings": findings})
}

/// Queries the configured masters, the members that they report, and the leader's lists.
async fn gather(client: &mut Client) -> Result<Survey, Failure> {
    let mut cluster = Survey::default();
    probe_all(client, &mut cluster, client.masters().to_vec()).await;
    // A refusal must not be reported as an unreachable master.
    let is_refusal = |reason: &&String| ["(401)", "(403)"].iter().any(|it| reason.contains(it));
    let mut errors = cluster.masters.iter().filter_map(|master| master.response.as_ref().err());
    if let Some(refusal) = errors.find(is_refusal) {
        return Err(Failure::Refused(refusal.to_owned()));
    }
    let leader = cluster.leader().map(|leader| leader.advertise.clone());
    probe_all(client, &mut cluster, leader.into_iter().collect()).await;
    if cluster.leader().is_some() {
        let has_failure = cluster.masters.iter().any(|master| master.response.is_err());
        cluster.members = match client.get(routes::list_servers()).await {
            // A rejected certificate ends the call, and the findings name its master.
            Err(Failure::Refused(_)) if has_failure => Vec::new(),
            members => members?.value,
        };
    }
    let others = cluster.members.iter().filter_map(|member| member.advertise.clone()).collect();
    probe_all(client, &mut cluster, others).await;
    cluster.complete(client).await;
    Ok(cluster)
}

/// Queries those of `addresses` that have not been queried yet.
async fn probe_all(client: &Client, cluster: &mut Survey, addresses: Vec<String>) {
    for address in addresses {
        // A master may be configured under a name other than its advertised address.
        let is_known = |master: &Master| {
            let advertises =
                master.response.as_ref().is_ok_and(|response| response.advertise == address);
            advertises || master.address == address
        };
        if !cluster.masters.iter().any(is_known) {
            let master = probe(client, address).await;
            cluster.masters.push(master);
        }
    }
}

/// Queries one master several times. The fastest round trip gives the best clock estimate.
async fn probe(client: &Client, address: String) -> Master {
    let mut round_trips = Vec::new();
    let mut response = Err(String::new());
    let mut clock_ahead = None;
    for _ in 0..ROUNDS {
        let (begin, begin_wall) = (Instant::now(), now());
        response = client.probe(&address, routes::get_server()).await;
        let rtt = begin.elapsed();
        let Ok(server) = &response else { break };
        if round_trips.iter().all(|other| rtt < *other) {
            let midpoint = begin_wall + rtt.as_secs_f64() / 2.0;
            clock_ahead = Some(server.time - midpoint);
        }
        round_trips.push(rtt);
    }
    round_trips.sort_unstable();
    Master {
        address,
        response,
        round_trip: round_trips.get(round_trips.len() / 2).copied(),
        clock_ahead,
    }
}

/// This machine's clock, in Unix time.
fn now() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

fn milliseconds(seconds: f64) -> String {
    format!("{:.1}", seconds * 1000.0)
}

fn render(masters: &[Master]) -> String {
    let rows: Vec<Vec<String>> = masters.iter().map(cells).collect();
    let headers = ["ID", "ROLE", "ADDRESS", "TERM", "TRIP MS", "FSYNC MS", "CLOCK MS", "VERSION"];
    table::render(&headers, &rows)
}

fn cells(master: &Master) -> Vec<String> {
    let Ok(server) = &master.response else {
        let mut cells = vec![String::new(), "silent".to_owned(), master.address.clone()];
        cells.resize(8, String::new());
        return cells;
    };
    // Adding zero turns -0 into 0.
    let clock = |ahead: f64| format!("{:+}", (ahead * 1000.0).round() + 0.0);
    vec![
        server.id.to_string(),
        server.role.to_string(),
        master.address.clone(),
        server.term.to_string(),
        master.round_trip.as_ref().map(Duration::as_secs_f64).map(milliseconds).unwrap_or_default(),
        server.fsync_p99_seconds.map(milliseconds).unwrap_or_default(),
        master.clock_ahead.map(clock).unwrap_or_default(),
        server.version.clone(),
    ]
}

fn json(master: &Master) -> Value {
    json!({
        "address": master.address,
        "round_trip_seconds": master.round_trip.map(|rtt| rtt.as_secs_f64()),
        "clock_ahead_seconds": master.clock_ahead,
        "server": master.response.as_ref().ok(),
        "error": master.response.as_ref().err(),
    })
}

/// Formats a finding, with its advice below it.
fn text(finding: &Finding) -> String {
    let begin = match finding.severity {
        Severity::Problem => "error: ",
        Severity::Warning => "warn:  ",
        Severity::Note => "note:  ",
    };
    let (message, advice) =
        (escape::line(human::translate(&finding.message)), escape::line(&finding.advice));
    format!("{}{}", wrapped(begin, &message), wrapped("       ", &advice))
}

/// Wraps `text` after a prefix, with a hanging indent.
fn wrapped(begin: &str, text: &str) -> String {
    let mut lines = String::new();
    let mut line = begin.to_owned();
    for word in text.split(' ') {
        let has_words = line.len() > begin.len();
        if has_words && line.chars().count() + 1 + word.chars().count() > COLUMNS {
            lines = format!("{lines}{line}\n");
            line = format!("{:width$}{word}", "", width = begin.len());
        } else {
            line = format!("{line}{}{word}", if has_words { " " } else { "" });
        }
    }
    format!("{lines}{line}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_fit_a_terminal() {
        let text = ["word"; 40].join(" ");
        let lines = wrapped("error: ", &text);
        assert!(lines.lines().all(|line| line.len() <= COLUMNS), "{lines}");
        assert!(lines.lines().skip(1).all(|line| line.starts_with("       word")), "{lines}");
        assert_eq!(lines.split_whitespace().count(), 41);
        assert_eq!(wrapped("note:  ", "short"), "note:  short\n");
    }

    #[test]
    fn the_table_fits_a_terminal() {
        let server = json!({"id": 3, "role": "follower", "term": 1042, "version": "0.1.0",
            "fsync_p99_seconds": 0.0123, "members": [], "advertise": "", "last_log": 0,
            "committed": 0, "applied": 0, "digest": {"index": 0, "sha256": ""}, "disk_full": false,
            "time": 0, "divergences": 0, "level": 1, "level_known": 1});
        let answering = Master {
            address: "192.168.100.101:5050".to_owned(),
            response: Ok(serde_json::from_value(server).unwrap()),
            round_trip: Some(Duration::from_micros(12_345)),
            clock_ahead: Some(-0.0123),
        };
        let silent = Master {
            address: "192.168.100.102:5050".to_owned(),
            response: Err("Connection refused".to_owned()),
            round_trip: None,
            clock_ahead: None,
        };
        let text = render(&[answering, silent]);
        assert!(text.lines().all(|line| line.len() <= COLUMNS), "{text}");
        let cells: Vec<&str> = text.lines().nth(1).unwrap().split_whitespace().collect();
        let expected =
            ["3", "follower", "192.168.100.101:5050", "1042", "12.3", "12.3", "-12", "0.1.0"];
        assert_eq!(cells, expected);
    }
}
