//! Checks consensus, and the masters' disks and clocks.

use schema::{Action, FitnessState, Member, MemberRole, Remedy, Server};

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
    let mut findings: Vec<Finding> = cluster.servers().flat_map(check_master).collect();
    findings.extend(followers(cluster));
    let unexplained = cluster.members.iter().filter(|it| !cluster.is_stalled(it.id));
    findings.extend(unexplained.filter_map(|it| check_member(it, cluster)));
    findings.extend(cluster.diagnostics.pending_masters.iter().map(pending));
    findings.extend(slowest_link(cluster));
    findings.extend(voters(&cluster.members));
    findings.extend(no_backups(cluster));
    findings.extend(cluster.diagnostics.earlier_cluster.as_ref().map(|id| {
        let message = format!("the masters have lost cluster {id}, and have formed an empty one");
        let advice = format!(
            "stop them and mount their disks, or run `holdfast snapshot restore` with --cluster \
             {id}; see \"All masters are lost\" in docs/recover/runbook.md"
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

fn check_master(server: &Server) -> Vec<Finding> {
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

fn pending(it: &Remedy) -> Finding {
    let message = format!("master {} has joined on {}, but is not a member", it.subject, it.detail);
    let (kind, steps) = (Kind::MasterPending, it.steps.clone());
    Finding::new(Severity::Warning, kind, Subject::Masters, message, steps)
}

/// Finds a master that does not follow the leader.
fn followers(cluster: &Survey) -> Option<Finding> {
    let leader = cluster.leader()?;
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

fn check_member(member: &Member, cluster: &Survey) -> Option<Finding> {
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
        let step = if cluster.fitness.values().any(|it| it.state(*id) == FitnessState::Unfit) {
            manual("make it fit to lead; a master that has joined by token then becomes a voter")
        } else {
            Action::PromoteMaster { id: *id }.step("make it a voter")
        };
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
        check(Severity::Problem, "differ by 2.0 s", |cluster| {
            cluster.masters[0].clock_ahead = Some(2.01);
        });
        check(Severity::Note, "this machine's clock", |cluster| {
            cluster.masters.iter_mut().for_each(|master| master.clock_ahead = Some(-5.0));
        });
        check(Severity::Problem, "lost cluster c1", |cluster| {
            cluster.diagnostics.earlier_cluster = Some("c1".to_owned());
        });
        check(Severity::Warning, "master 101 has joined on m4, but is not a member", |cluster| {
            let remedy = Remedy::new(schema::RemedyTopic::Other, "101", vec![manual("start it")]);
            cluster.diagnostics.pending_masters.push(remedy.because("m4".to_owned()));
        });
    }

    #[test]
    fn a_stall_explains_the_other_symptoms() {
        let mut cluster = healthy();
        with(&mut cluster, "leader", Value::Null);
        cluster.members[1].answering = Some(false);
        cluster.fitness.entry(2).or_default().stall = Some(schema::MasterStall::default());
        assert!(all(&cluster).is_empty());
    }

    #[test]
    fn an_unfit_learner_is_not_promoted() {
        let mut cluster = healthy();
        cluster.members.push(Member { role: MemberRole::Learner, ..member(4) });
        let promotes = |it: &Survey| all(it)[0].steps.to_string().contains("server promote");
        assert!(promotes(&cluster));
        let faults = vec![schema::FitnessFault::new(schema::FitnessCause::Clock, "why")];
        let unfit = schema::MasterFitness::new(4, None, faults);
        cluster.fitness.entry(1).or_default().masters.push(unfit);
        assert!(!promotes(&cluster));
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
