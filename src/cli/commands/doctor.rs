//! `holdfast doctor`: queries every master, prints their status and reports the findings of the
//! `doctor` crate.

use std::time::{Duration, Instant};

use ::client::{Request, SendError};
use doctor::{Finding, Master, ProbeError, Severity, Survey};
use schema::mesos::Raw;
use schema::{Server, routes};
use serde_json::{Value, json};

use crate::cli::client::Client;
use crate::cli::output::time::now;
use crate::cli::output::{Output, escape, human, print, print_data, table};
use crate::exit::Failure;

/// Requests per master; the first one also pays for the connection.
const ROUNDS: usize = 5;

/// The path of the runbook in the installed package.
const RUNBOOK: &str = "/usr/share/doc/holdfast/docs/recover/runbook.md";

/// Width at which findings are wrapped.
const COLUMNS: usize = 80;

/// Pause between the rounds of `--wait`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the command. It reports the first round without a fault, or else the one that ends `wait`.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    wait: Duration,
) -> Result<(), Failure> {
    let begin = Instant::now();
    let (cluster, findings) = loop {
        let cluster = gather(client).await?;
        let findings = doctor::examine(&cluster, now());
        let is_well =
            cluster.leader().is_some() && findings.iter().all(|it| it.severity == Severity::Note);
        if is_well || begin.elapsed() >= wait {
            break (cluster, findings);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    if output.is_data() {
        print_data(output, &report(&cluster, &findings))?;
    } else {
        print(&render(&cluster.masters))?;
        print("\n")?;
        for finding in &findings {
            print(&text(finding))?;
        }
        if findings.iter().any(|it| it.severity == Severity::Problem) {
            print(&format!("See also the runbook: {RUNBOOK}\n"))?;
        }
    }
    let count = |severity| findings.iter().filter(|finding| finding.severity == severity).count();
    match (count(Severity::Problem), cluster.leader()) {
        (_, None) => Err(without_leader(&cluster)),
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

/// Explains why the leader has served no read. Masters that only refuse this client are no outage.
fn without_leader(cluster: &Survey) -> Failure {
    if let Some(leader) = cluster.reported_leader() {
        Failure::NoLeader(format!("master {} leads, but has not served this client", leader.id))
    } else if cluster.has_refusal() && cluster.masters.iter().all(|it| it.response.is_err()) {
        Failure::Refused("could not check the cluster".to_owned())
    } else {
        Failure::NoLeader("no master that was asked knows a leader".to_owned())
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
    let mut cluster = find_leader(client).await?;
    if cluster.leader().is_some() {
        let has_failure = cluster.masters.iter().any(|master| master.response.is_err());
        cluster.members = match client.get(routes::list_servers()).await {
            // A rejected certificate ends the call, and the findings name its master.
            Err(Failure::Refused(_)) if has_failure => Vec::new(),
            // The masters' own reports say why. The leader may have died since the first ones.
            Err(Failure::NoLeader(_)) => {
                cluster = find_leader(client).await?;
                cluster.is_leader_silent = true;
                Vec::new()
            }
            members => members?.value,
        };
    }
    let others = cluster.members.iter().filter_map(|member| member.advertise.clone()).collect();
    probe_all(client, &mut cluster, others).await;
    cluster.complete(client).await;
    Ok(cluster)
}

/// Queries the configured masters, and the leader that they name.
async fn find_leader(client: &mut Client) -> Result<Survey, Failure> {
    let mut cluster = Survey::default();
    // A refusal must not be reported as an unreachable master.
    if let Some(refusal) = probe_all(client, &mut cluster, client.masters().to_vec()).await {
        return Err(Failure::Refused(refusal));
    }
    if cluster.leader().is_none() {
        // The configured masters may be cut off from a majority that has a leader.
        for server in cluster.masters.iter().filter_map(|it| it.response.as_ref().ok()) {
            client.add_peers(server);
        }
        probe_all(client, &mut cluster, client.masters().to_vec()).await;
    }
    let leader = cluster.leader().map(|leader| leader.advertise.clone());
    probe_all(client, &mut cluster, leader.into_iter().collect()).await;
    Ok(cluster)
}

/// Queries those of `addresses` that have not been queried yet. Returns the first denial of access.
async fn probe_all(
    client: &Client,
    cluster: &mut Survey,
    addresses: Vec<String>,
) -> Option<String> {
    let mut refusal = None;
    for address in addresses {
        // A master may be configured under a name other than its advertised address.
        let is_known = |master: &Master| {
            let advertises =
                master.response.as_ref().is_ok_and(|response| response.advertise == address);
            advertises || master.address == address
        };
        if !cluster.masters.iter().any(is_known) {
            let (master, denial) = probe(client, address).await;
            cluster.masters.push(master);
            refusal = refusal.or(denial);
        }
    }
    refusal
}

/// Queries one master several times. The fastest round trip gives the best clock estimate.
async fn probe(client: &Client, address: String) -> (Master, Option<String>) {
    let mut round_trips = Vec::new();
    let (transport, request) = (client.api().transport(), Request::get(&routes::get_server().path));
    let mut response = Err(ProbeError::Silent(String::new()));
    let (mut clock_ahead, mut is_denied) = (None, false);
    for _ in 0..ROUNDS {
        let (begin, begin_wall) = (Instant::now(), now());
        let answer = transport.probe(&address, &request).await;
        is_denied = answer.as_ref().is_ok_and(|it| matches!(it.status.as_u16(), 401 | 403));
        response = match answer {
            Ok(answer) => decode(answer),
            Err(it) if transport.is_untrusted(&address) => {
                Err(ProbeError::Untrusted(it.to_string()))
            }
            Err(SendError::Invalid(reason)) => Err(ProbeError::Rejected(reason)),
            Err(error) => Err(ProbeError::Silent(error.to_string())),
        };
        let rtt = begin.elapsed();
        let Ok(server) = &response else { break };
        if round_trips.iter().all(|other| rtt < *other) {
            let midpoint = begin_wall + rtt.as_secs_f64() / 2.0;
            clock_ahead = Some(server.time - midpoint);
        }
        round_trips.push(rtt);
    }
    round_trips.sort_unstable();
    let round_trip = round_trips.get(round_trips.len() / 2).copied();
    let denial = response.as_ref().err().filter(|_| is_denied).map(|it| it.text().to_owned());
    (Master { address, response, round_trip, clock_ahead }, denial)
}

fn decode(answer: ::client::Response) -> Result<Raw<Server>, ProbeError> {
    let status = answer.status.as_u16();
    let body = Client::body(answer).map_err(|reason| ProbeError::of_status(status, reason))?;
    serde_json::from_slice(&body).map_err(|error| ProbeError::Silent(error.to_string()))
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
    let server = match &master.response {
        Ok(server) => server,
        Err(error) => {
            let role = match error {
                ProbeError::Untrusted(_) => "untrusted",
                ProbeError::Rejected(_) => "unknown",
                ProbeError::Silent(_) => "silent",
            };
            let mut cells = vec![String::new(), role.to_owned(), master.address.clone()];
            cells.resize(8, String::new());
            return cells;
        }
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
        "error": master.response.as_ref().err().map(ProbeError::text),
    })
}

/// Formats a finding, with its steps below it.
fn text(finding: &Finding) -> String {
    let begin = match finding.severity {
        Severity::Problem => "error: ",
        Severity::Warning => "warn:  ",
        Severity::Note => "note:  ",
    };
    let mut text = wrapped(begin, &escape::line(human::translate(&finding.message)));
    for step in finding.steps.iter() {
        text += &wrapped("       - ", &escape::line(step.label()));
        let since =
            step.loses_since.and_then(|it| jiff::Timestamp::from_second(it.cast_signed()).ok());
        text.extend(since.map(|it| format!("         loses the writes after {it}\n")));
        // A command stays on one line, so that it can be pasted.
        text.extend(step.command.iter().map(|it| format!("           {}\n", escape::line(it))));
    }
    text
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

    /// Takes the variants from the source, so that a new one cannot be left out.
    fn all_actions() -> Vec<schema::Action> {
        let source = include_str!("../../../common/schema/src/advice.rs");
        let body = source.split_once("pub enum Action {").unwrap().1.split_once("\n}").unwrap().0;
        let names = regex::Regex::new(r"(?m)^    ([A-Z]\w+)").unwrap();
        let boundary = regex::Regex::new("([a-z])([A-Z])").unwrap();
        let mut all = Vec::new();
        for name in names.captures_iter(body) {
            let tag = boundary.replace_all(&name[1], "${1}_$2").to_lowercase();
            let id = if tag == "delete_reservation" { json!("rsv-7") } else { json!(7) };
            for flag in [false, true] {
                let fields = json!({"type": tag, "agent": "c-S0", "role": "ads/dev", "id": id,
                    "volume": "it's $x", "service": "db", "instance": "db-0",
                    "task": "db-0.1", "machine": "web1", "force": flag, "accept": flag});
                let action: schema::Action = serde_json::from_value(fields).unwrap();
                assert_eq!(json!(action)["type"], tag);
                all.push(action);
            }
        }
        all
    }

    #[test]
    fn every_advised_command_parses() {
        let steps = all_actions().into_iter().map(|action| action.step("").with_both_streams());
        let steps: Vec<_> = steps.filter(|step| step.command.is_some()).collect();
        assert!(steps.len() > 40, "{steps:?}");
        let mut parser = crate::cli::definition().no_binary_name(true);
        for schema::Step { command, mut argv, .. } in steps {
            parser.try_get_matches_from_mut(&argv).unwrap_or_else(|it| panic!("{argv:?}: {it}"));
            // A shell must split the displayed line into the same arguments.
            let script = format!("printf '%s\\n' {}", command.unwrap());
            let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
            argv.retain(|it| it != "--yes");
            let words = String::from_utf8(output.stdout).unwrap();
            assert_eq!(words.lines().skip(1).collect::<Vec<_>>(), argv);
            parser.try_get_matches_from_mut(&argv).unwrap();
        }
    }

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
            response: Err(ProbeError::Silent("Connection refused".to_owned())),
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
