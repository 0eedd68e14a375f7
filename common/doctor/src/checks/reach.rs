//! Reports the masters that give no status, and a missing leader. The fault may be the client's, so
//! a recovery is advised only if no master names a leader and all that gave no status were silent.

use schema::{Leader, Loss, Member, Step, Steps};

use super::{listed, manual};
use crate::finding::{Finding, Kind, Severity, Subject};
use crate::survey::{ProbeError, Survey};

/// The next step for a client that does not trust the masters' CA.
pub const UNTRUSTED_STEP: &str = "if the address is right, get the current CA with `holdfast ca \
    export` in a working context, or from a master's ca.pem, and run `holdfast context update \
    --tls-ca FILE`; without a context, set --tls-ca";

const CHECK_PORT: &str = "it runs and replicates, so check its log, the firewall, packet loss, its \
                          limit of open files and its certificate";

pub(super) fn all(cluster: &Survey) -> Vec<Finding> {
    let failures = cluster
        .masters
        .iter()
        .filter_map(|master| failure(cluster, &master.address, master.response.as_ref().err()?));
    untrusted(cluster).into_iter().chain(failures).chain(leadership(cluster)).collect()
}

fn problem(kind: Kind, message: String, steps: impl Into<Steps>) -> Finding {
    Finding::new(Severity::Problem, kind, Subject::Masters, message, steps)
}

fn untrusted(cluster: &Survey) -> Option<Finding> {
    let all = cluster.masters.iter().filter(|it| {
        matches!(it.response, Err(ProbeError::Untrusted(_)))
            && !is_non_member(&it.address, &cluster.members)
    });
    let addresses = listed(all.map(|it| &it.address))?;
    let message =
        format!("masters that answer with a certificate from an untrusted CA: {addresses}");
    let step = if cluster.servers().next().is_none() {
        UNTRUSTED_STEP
    } else {
        "other masters are trusted, so check these addresses and their --tls-cert; during \
         `holdfast ca rotate`, a client's --tls-ca needs both authorities"
    };
    Some(problem(Kind::MasterUntrusted, message, manual(step)))
}

fn failure(cluster: &Survey, address: &str, error: &ProbeError) -> Option<Finding> {
    if is_non_member(address, &cluster.members) {
        let message = format!("{address} does not answer, and is not a member");
        let step = manual("remove it from --master or HOLDFAST_MASTER");
        return Some(Finding { severity: Severity::Note, ..problem(Kind::Master, message, step) });
    }
    let member = cluster.members.iter().find(|it| it.advertise.as_deref() == Some(address));
    let (message, steps) = match error {
        // These two have findings of their own.
        ProbeError::Untrusted(_) => return None,
        ProbeError::Silent(_)
            if unreachable_leader(cluster).is_some_and(|it| it.advertise == address) =>
        {
            return None;
        }
        ProbeError::Rejected(reason) => {
            let step = "compare the address, the clock and the TLS flags of this client with the \
                        master's; unless the cluster is self-managed, `holdfast init renew` renews \
                        its TLS files";
            (format!("{address} answers, but cannot be queried: {reason}"), vec![manual(step)])
        }
        ProbeError::Silent(reason) => {
            let steps = if member.is_some_and(|it| it.answering == Some(true)) {
                vec![manual(CHECK_PORT)]
            } else {
                // Without a leader, no member can be replaced.
                let replace = cluster.leader().map(|_| replacement(address, member));
                let start = manual("start it, or remove the cause of this error");
                [start].into_iter().chain(replace).collect()
            };
            (format!("{address} does not answer: {reason}"), steps)
        }
    };
    Some(problem(Kind::Master, message, steps))
}

/// Only the operator knows the new host and the directory, so the step has no command for scripts.
fn replacement(address: &str, member: Option<&Member>) -> Step {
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

/// Returns the leader that other masters follow, if it has been silent to this client.
fn unreachable_leader(cluster: &Survey) -> Option<&Leader> {
    let leader = cluster.reported_leader()?;
    let own = cluster.masters.iter().find(|it| it.address == leader.advertise)?;
    // The list of members is read later, and may already have a dead leader's successor.
    let is_replaced = cluster.members.iter().any(|it| it.leader && it.id != leader.id);
    let has_answered = cluster.servers().any(|it| it.id == leader.id);
    let is_silent = matches!(own.response, Err(ProbeError::Silent(_)));
    (is_silent && !has_answered && !is_replaced).then_some(leader)
}

fn leadership(cluster: &Survey) -> Option<Finding> {
    if let Some(Leader { id, advertise }) = unreachable_leader(cluster) {
        let own = cluster.masters.iter().find(|it| it.address == *advertise)?;
        let reason = own.response.as_ref().err()?.text();
        let message =
            format!("master {id} leads, but cannot be reached from here at {advertise}: {reason}");
        return Some(problem(Kind::LeaderUnreachable, message, manual(CHECK_PORT)));
    }
    if cluster.leader().is_some() {
        return None;
    }
    let is_stall = cluster.masters.iter().all(|it| it.response.is_ok())
        && cluster.servers().any(|it| cluster.is_stalled(it.id));
    let start = manual(
        "start a majority of the masters, and let them reach each other at their peer addresses",
    );
    let (message, steps) = if let Some(leader) = cluster.reported_leader() {
        let retry = manual("retry, then check its log and the network between the masters");
        (format!("master {} leads, but serves no read", leader.id), vec![retry])
    } else if cluster.has_refusal() {
        // The masters that could not be queried may have a leader.
        cluster.servers().next()?;
        ("no master that could be queried knows a leader".to_owned(), vec![start])
    } else {
        let recover = manual(
            "only if a majority is permanently lost, stop all masters and continue from the most \
             current one with `holdfast recover --config FILE --dry-run`; if none has its data, \
             use `holdfast snapshot restore`, as in docs/recover/runbook.md",
        );
        let recover = recover.giving_up_data(true).losing(Loss::Writes);
        ("there is no leader".to_owned(), vec![start, recover])
    };
    let wait = || vec![manual("end the stalls, and the cluster recovers by itself")];
    Some(problem(Kind::NoLeader, message, if is_stall { wait() } else { steps }))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::survey::Master;
    use crate::tests::server;

    /// Each letter is a master: it `f`ollows master 1, knows `n`o leader, is `s`ilent, is
    /// `u`ntrusted, or has `r`ejected the request.
    fn survey(masters: &str) -> Survey {
        let master = |(id, letter): (u64, char)| {
            let mut status = json!(server(id));
            status["leader"] =
                if letter == 'f' { json!({"id": 1, "advertise": "m1:5050"}) } else { Value::Null };
            let response = match letter {
                's' => Err(ProbeError::Silent("why".to_owned())),
                'u' => Err(ProbeError::Untrusted("why".to_owned())),
                'r' => Err(ProbeError::Rejected("why".to_owned())),
                _ => Ok(from_value(status).unwrap()),
            };
            Master { address: format!("m{id}:5050"), response, round_trip: None, clock_ahead: None }
        };
        Survey { masters: (1..).zip(masters.chars()).map(master).collect(), ..Survey::default() }
    }

    fn advises(cluster: &Survey, text: &str) -> bool {
        crate::examine(cluster, 0.0).iter().any(|it| it.steps.to_string().contains(text))
    }

    #[test]
    fn only_silence_without_a_leader_gets_a_recovery() {
        let letters = || "fnsur".chars();
        let pairs = letters().flat_map(|a| letters().map(move |b| format!("{a}{b}")));
        for masters in pairs.flat_map(|pair| letters().map(move |c| format!("{pair}{c}"))) {
            for is_leader_silent in [false, true] {
                let cluster = Survey { is_leader_silent, ..survey(&masters) };
                for command in ["holdfast recover", "snapshot restore"] {
                    let is_outage = !masters.contains(['f', 'u', 'r']);
                    assert_eq!(advises(&cluster, command), is_outage, "{masters}");
                }
            }
        }
    }

    #[test]
    fn each_cause_has_its_own_finding() {
        use Kind::{LeaderUnreachable, Master, MasterUntrusted, NoLeader};
        for (masters, kinds, step) in [
            ("uuu", &[MasterUntrusted][..], "context update --tls-ca"),
            ("usu", &[MasterUntrusted, Master], "context update --tls-ca"),
            ("unn", &[MasterUntrusted, NoLeader], "other masters are trusted"),
            ("r", &[Master], "init renew"),
            ("sff", &[LeaderUnreachable], "firewall"),
            ("fff", &[NoLeader], "retry"),
            ("snn", &[Master, NoLeader], "start a majority"),
        ] {
            let cluster = Survey { is_leader_silent: true, ..survey(masters) };
            assert_eq!(Vec::from_iter(all(&cluster).iter().map(|it| it.kind)), kinds, "{masters}");
            assert!(advises(&cluster, step), "{masters}");
        }
    }

    #[test]
    fn a_master_is_replaced_only_if_the_leader_has_lost_it_too() {
        let member = |id: u64, leader: u64, answering: bool| {
            from_value::<Member>(json!({"id": id, "role": "voter", "leader": id == leader,
                "peer": "m:6050", "advertise": format!("m{id}:5050"), "answering": answering}))
        };
        for (masters, leader, answering, is_replaced) in [
            ("ffs", 1, true, false),
            ("ffs", 1, false, true),
            ("ffu", 1, false, false),
            ("sff", 1, false, false),
            ("sff", 2, false, true),
            ("nns", 0, false, false),
        ] {
            let members = [1, 2, 3].map(|id| member(id, leader, answering).unwrap()).into();
            let cluster = Survey { members, ..survey(masters) };
            assert_eq!(advises(&cluster, "--replaces"), is_replaced, "{masters} {leader}");
        }
        let members = vec![member(1, 1, true).unwrap()];
        let found = all(&Survey { members, ..survey("fs") });
        assert_eq!(found[0].message, "m2:5050 does not answer, and is not a member");
        assert_eq!(found[0].severity, Severity::Note);
    }

    #[test]
    fn a_stall_gets_no_advice_for_a_lost_master() {
        let mut cluster = survey("nnn");
        cluster.fitness.entry(2).or_default().stall = Some(schema::MasterStall::default());
        assert!(advises(&cluster, "end the stalls") && !advises(&cluster, "holdfast recover"));
    }
}
