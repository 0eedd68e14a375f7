//! Checks consensus, and the masters' disks and clocks.

use schema::{Action, Member, MemberRole, Step};

use super::manual;
use crate::finding::{Finding, Kind, Severity, Subject};
use crate::survey::{Master, Survey};

/// Maximum replication lag of a healthy master, in entries.
const LAG_MAX: u64 = 10_000;
/// Maximum p99 fsync time in seconds: a quarter of the shortest election timeout.
const FSYNC_MAX: f64 = 0.075;
/// Seconds of round trip between masters beyond which callers notice it.
const ROUND_TRIP_MAX: f64 = 0.05;
/// Maximum clock skew in seconds.
const CLOCK_SKEW_MAX: f64 = 1.0;

fn problem(message: String, advice: impl Into<String>) -> Finding {
    Finding::new(Severity::Problem, Kind::Master, Subject::Masters, message, manual(advice))
}

fn note(message: String, advice: impl Into<String>) -> Finding {
    Finding { severity: Severity::Note, ..problem(message, advice) }
}

pub(super) fn all(cluster: &Survey) -> Vec<Finding> {
    let masters = cluster.masters.iter();
    let mut findings: Vec<Finding> =
        masters.flat_map(|master| check_master(master, cluster)).collect();
    findings.extend(leadership(cluster));
    let unexplained = cluster.members.iter().filter(|it| !cluster.is_stalled(it.id));
    findings.extend(unexplained.filter_map(check_member));
    findings.extend(slowest_link(cluster));
    findings.extend(voters(&cluster.members));
    findings.extend(no_backups(cluster));
    findings.extend(cluster.diagnostics.earlier_cluster.as_ref().map(|id| {
        let message = format!("the masters have lost cluster {id}, and have formed an empty one");
        let advice = format!(
            "stop them and mount their disks, or run `holdfast snapshot restore` with --cluster \
             {id}; see docs/backups/restoring.md"
        );
        problem(message, advice)
    }));
    findings.extend(clocks(&cluster.masters));
    findings
}

/// A note, because the masters do not know of a timer that runs `snapshot save`.
fn no_backups(cluster: &Survey) -> Option<Finding> {
    let flags = || cluster.settings.values().map(|it| &it.values);
    // A cluster without TLS is taken to be a trial, such as `holdfast dev`.
    let is_deployed = flags().any(|it| it.get("tls-cert").is_some_and(|it| it == "set"));
    let is_unset = flags().all(|it| it.get("snapshot-dir").is_some_and(|it| it == "unset"));
    let advice = "unless a timer runs `holdfast snapshot save`, run `holdfast settings set \
                  --master-flag snapshot-dir=DIR`, and restart the masters one at a time";
    let message = "the masters have no recent backup, because none has --snapshot-dir";
    (is_deployed && is_unset).then(|| note(message.to_owned(), advice))
}

fn check_master(master: &Master, cluster: &Survey) -> Vec<Finding> {
    let server = match &master.response {
        Ok(server) => server,
        Err(_) if is_non_member(&master.address, &cluster.members) => {
            let message = format!("{} does not answer, and is not a member", master.address);
            let advice = "remove it from --master or HOLDFAST_MASTER";
            return vec![note(message, advice)];
        }
        Err(reason) => {
            let message = format!("{} does not answer: {reason}", master.address);
            let is_here = |it: &&Member| it.advertise.as_ref() == Some(&master.address);
            if cluster.members.iter().find(is_here).is_some_and(|it| it.answering == Some(true)) {
                let advice = "it runs and replicates, so check its log, the firewall, packet loss, \
                              its limit of open files and its certificate";
                return vec![problem(message, advice)];
            }
            let mut steps = vec![manual(
                "start it, or remove the cause of this error; unless the cluster is self-managed, \
                 `holdfast init renew` renews its TLS files",
            )];
            // Without a leader, no member can be replaced.
            steps.extend(cluster.leader().map(|_| replacement(&master.address, &cluster.members)));
            let (kind, subject) = (Kind::Master, Subject::Masters);
            return vec![Finding::new(Severity::Problem, kind, subject, message, steps)];
        }
    };
    let name = format!("master {}", server.id);
    let mut findings = Vec::new();
    if let Some(error) = &server.snapshot_error {
        let advice = "make its --snapshot-dir writable, with free space; it retries every minute";
        findings.push(problem(format!("{name} {error}"), advice));
    }
    if let Some(seconds) = server.fsync_p99_seconds.filter(|p99| *p99 > FSYNC_MAX) {
        let milliseconds = seconds * 1000.0;
        let message = format!("at p99, an fsync on {name} takes {milliseconds:.0} ms");
        let advice = "move its --work-dir to a faster or dedicated disk";
        findings.push(problem(message, advice));
    }
    findings
}

/// Only the operator knows the new host and the directory, so the step has no command for scripts.
fn replacement(address: &str, members: &[Member]) -> Step {
    let member = members.iter().find(|it| it.advertise.as_deref() == Some(address));
    let id = member.map_or_else(|| "ID".to_owned(), |it| it.id.to_string());
    let host = address.rsplit_once(':').map_or(address, |it| it.0).trim_matches(['[', ']']);
    manual(format!(
        "if it is lost, run `holdfast token create --for master --replaces {id}`; see \"Replace a \
         master\" in docs/operate/hosts.md. A cluster that is not self-managed needs `holdfast \
         init replace {host} NEW_HOST --out DIR`"
    ))
}

/// Returns whether all members' addresses are known and `address` is not one of them.
fn is_non_member(address: &str, members: &[Member]) -> bool {
    let is_another = |member: &Member| member.advertise.as_ref().is_some_and(|it| it != address);
    !members.is_empty() && members.iter().all(is_another)
}

fn leadership(cluster: &Survey) -> Option<Finding> {
    let Some(leader) = cluster.leader() else {
        let start = "start a majority of the masters, and let them reach each other at their peer \
                     addresses";
        let recover = "only if a majority is permanently lost, stop all masters and continue from \
                       the most current one with `holdfast recover --config FILE --dry-run`; if \
                       none has its data, use `holdfast snapshot restore`, as in \
                       docs/backups/restoring.md";
        let steps = if cluster.masters.iter().all(|it| it.response.is_ok())
            && cluster.servers().any(|it| cluster.is_stalled(it.id))
        {
            vec![manual("end the stalls, and the cluster recovers by itself")]
        } else {
            vec![manual(start), manual(recover).giving_up_data(true).losing(schema::Loss::Writes)]
        };
        let (kind, message) = (Kind::NoLeader, "there is no leader".to_owned());
        return Some(Finding::new(Severity::Problem, kind, Subject::Masters, message, steps));
    };
    let mut unexplained = cluster.servers().filter(|it| !cluster.is_stalled(it.id));
    let other = unexplained.find(|it| it.leader.as_ref().is_none_or(|it| it.id != leader.id))?;
    if matches!(&other.members[..], [only] if only.id == other.id) {
        let message = format!("masters {} and {} are separate clusters", other.id, leader.id);
        let advice = "keep the one that has the agents; stop the other, and add its host again";
        return Some(problem(message, advice));
    }
    let message = if other.id == leader.id {
        format!("master {} no longer leads, and the others have no new leader yet", other.id)
    } else {
        format!("master {} does not follow master {}", other.id, leader.id)
    };
    let advice = "an election takes under a second: retry, then check the network between them \
         and the master's log";
    Some(problem(message, advice))
}

fn check_member(member: &Member) -> Option<Finding> {
    let (id, peer) = (&member.id, &member.peer);
    if member.answering == Some(false) {
        let message = format!("the leader does not reach master {id} at {peer}");
        return Some(problem(message, "start it, or check the firewall for that port"));
    }
    if let Some(lag) = member.lag.filter(|lag| *lag > LAG_MAX) {
        let message = format!("master {id} is {lag} entries behind");
        return Some(problem(message, "wait; if the number grows, check its disk"));
    }
    (member.role == MemberRole::Learner).then(|| {
        let message = format!("master {id} is a learner and has no vote");
        let step = Action::PromoteMaster { id: *id }.step("make it a voter");
        Finding::new(Severity::Note, Kind::Master, Subject::Masters, message, step)
    })
}

/// The slowest link that any master has measured. Elections need a round trip within the timeout.
fn slowest_link(cluster: &Survey) -> Option<Finding> {
    let links = cluster.servers().flat_map(|server| {
        server.members.iter().filter_map(move |to| Some((to.round_trip_seconds?, server, to)))
    });
    let (rtt, from, to) = links.max_by(|one, other| one.0.total_cmp(&other.0))?;
    let timeout = from.election_timeout_seconds;
    let (from, to, millis) = (&from.id, &to.id, rtt * 1000.0);
    let message = format!(
        "network latency: a round trip from master {from} to master {to} takes {millis:.0} ms"
    );
    if rtt > timeout {
        let message =
            format!("{message}, more than the election timeout of {:.0} ms", timeout * 1000.0);
        let advice = format!(
            "put the masters closer together, or start all of them with --election-timeout={:.0}ms",
            millis * 2.0
        );
        return Some(problem(message, advice));
    }
    let advice = "a write or a linearizable read takes one round trip to a majority: put the \
                  masters closer together if that is too slow";
    (rtt > ROUND_TRIP_MAX).then(|| note(message, advice))
}

fn voters(members: &[Member]) -> Option<Finding> {
    let count = members.iter().filter(|member| member.role == MemberRole::Voter).count();
    let message = match count {
        1 => "there is one voter: the cluster stops if it fails".to_owned(),
        2 | 4 | 6 | 8 => {
            format!("there are {count} voters, which tolerate no more failures than {}", count - 1)
        }
        _ => return None,
    };
    Some(note(message, "add a master: holdfast token create --for master"))
}

fn clocks(masters: &[Master]) -> Option<Finding> {
    let ahead = masters.iter().filter_map(|master| master.clock_ahead);
    let first = ahead.clone().reduce(f64::min)?;
    let last = ahead.reduce(f64::max)?;
    if last - first > CLOCK_SKEW_MAX {
        let message = format!("the clocks of the masters differ by {:.1} s", last - first);
        return Some(problem(message, "synchronize all clocks with chrony or ntpd"));
    }
    (first.abs() > CLOCK_SKEW_MAX).then(|| {
        let message =
            format!("this machine's clock differs from the masters' by {:.1} s", first.abs());
        note(message, "synchronize it with chrony or ntpd")
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::tests::server;

    fn master(server: schema::mesos::Raw<schema::Server>) -> Master {
        let address = format!("m{}:5050", server.id);
        let round_trip = Some(Duration::from_millis(1));
        Master { address, response: Ok(server), round_trip, clock_ahead: Some(0.01) }
    }

    fn member(id: u64) -> Member {
        let member = json!({"id": id, "role": "voter", "leader": id == 1, "peer": "m:6050",
            "advertise": format!("m{id}:5050"), "answering": true, "lag": 0});
        from_value(member).unwrap()
    }

    fn healthy() -> Survey {
        Survey {
            masters: [1, 2, 3].map(|id| master(server(id))).into(),
            members: [1, 2, 3].map(member).into(),
            ..Survey::default()
        }
    }

    /// Checks that a change to a healthy cluster yields exactly this finding.
    #[track_caller]
    fn check(severity: Severity, message: &str, change: impl FnOnce(&mut Survey)) {
        let mut cluster = healthy();
        change(&mut cluster);
        let findings = all(&cluster);
        let [finding] = findings.as_slice() else { panic!("{findings:#?}") };
        assert!(finding.message.contains(message), "{finding:#?}");
        assert_eq!(finding.severity, severity, "{finding:#?}");
        assert!(!finding.steps.is_empty());
    }

    fn with(cluster: &mut Survey, key: &str, value: Value) {
        let mut changed = json!(server(2));
        changed[key] = value;
        cluster.masters[1].response = Ok(from_value(changed).unwrap());
    }

    #[test]
    fn masters() {
        assert!(all(&healthy()).is_empty());
        let problem = |message: &str, key: &str, value: Value| {
            check(Severity::Problem, message, |cluster| with(cluster, key, value));
        };
        problem("takes 200 ms", "fsync_p99_seconds", json!(0.2));
        problem("master 2 does not follow master 1", "leader", Value::Null);
        check(Severity::Problem, "m2:5050 does not answer: refused", |cluster| {
            cluster.masters[1].response = Err("refused".to_owned());
        });
        check(Severity::Note, "gone:5050 does not answer, and is not a member", |cluster| {
            let (address, response) = ("gone:5050".to_owned(), Err("refused".to_owned()));
            let silent = Master { address, response, round_trip: None, clock_ahead: None };
            cluster.masters.push(silent);
        });
        check(Severity::Problem, "differ by 2.0 s", |cluster| {
            cluster.masters[0].clock_ahead = Some(2.01);
        });
        check(Severity::Note, "this machine's clock", |cluster| {
            cluster.masters.iter_mut().for_each(|master| master.clock_ahead = Some(-5.0));
        });
        check(Severity::Problem, "lost cluster c1", |cluster| {
            cluster.diagnostics.earlier_cluster = Some("c1".to_owned());
        });
        let empty = Survey::default();
        assert!(all(&empty)[0].message.contains("there is no leader"));
    }

    #[test]
    fn advice_without_a_quorum_needs_none() {
        let mut cluster = healthy();
        cluster.masters[0].response = Err("refused".to_owned());
        let advised = |cluster: &Survey| {
            ["init replace m1 NEW_HOST", "holdfast recover"]
                .map(|command| all(cluster).iter().any(|it| it.steps.to_string().contains(command)))
        };
        assert_eq!(advised(&cluster), [false, false], "it still replicates");
        cluster.members[0].answering = Some(false);
        assert_eq!(advised(&cluster), [true, false]);
        cluster.masters[2].response = Err("refused".to_owned());
        with(&mut cluster, "leader", Value::Null);
        assert_eq!(advised(&cluster), [false, true]);
    }

    #[test]
    fn a_stall_gets_no_advice_for_a_lost_master() {
        let mut cluster = healthy();
        with(&mut cluster, "leader", Value::Null);
        cluster.members[1].answering = Some(false);
        cluster.fitness.entry(2).or_default().stall = Some(schema::MasterStall::default());
        assert!(all(&cluster).is_empty());
        cluster.is_leader_silent = true;
        assert!(!all(&cluster)[0].steps.to_string().contains("holdfast recover"));
    }

    #[test]
    fn slow_links() {
        let slow = |seconds: f64| {
            move |cluster: &mut Survey| {
                let members = [(1, Some(0.001)), (2, None), (3, Some(seconds))]
                    .map(|(id, round_trip_seconds)| Member { round_trip_seconds, ..member(id) });
                with(cluster, "members", json!(members));
            }
        };
        check(Severity::Note, "from master 2 to master 3 takes 120 ms", slow(0.12));
        check(Severity::Problem, "400 ms, more than the election timeout of 300 ms", slow(0.4));
        let mut near = healthy();
        slow(0.04)(&mut near);
        assert!(all(&near).is_empty());
    }

    #[test]
    fn members() {
        check(Severity::Problem, "does not reach master 2 at m:6050", |cluster| {
            cluster.members[1].answering = Some(false);
        });
        check(Severity::Problem, "master 2 is 20000 entries behind", |cluster| {
            cluster.members[1].lag = Some(20_000);
        });
        check(Severity::Note, "2 voters", |cluster| drop(cluster.members.pop()));
    }
}
