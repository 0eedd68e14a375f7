//! Tests the registration of an agent with thousands of unavailable volumes.

use master_leader::leader::types::event::Proposal;
use master_leader::state::codec::encoded_bytes;
use master_leader::state::command::limits::COMMAND_BYTES_MAX;
use master_leader::state::reservations::safeguards::volume_name;

use super::{Runner, list};

#[test]
fn many_unavailable_volumes_fit_into_one_entry() {
    let all: Vec<String> = (0..10_001).map(|it| format!("disk:1@=ads#v{it}")).collect();
    let lost: Vec<&str> = all.iter().map(String::as_str).filter(|it| !it.ends_with('7')).collect();
    let (all, lost, declares) = (all.join(";"), lost.join(";"), "declares=disk:10001@=ads");
    let again = format!("w1 id=c-S0 boot=2 applied=1 {declares} holds={all} unavailable={lost}");
    let mut expected = list(&lost);
    expected.sort_by_key(volume_name);
    for level in [15, 16] {
        let mut runner = Runner::new();
        let script = format!(
            "lead 2\ncommit\nstate raise {level}\nopen s1\nregister s1 w1 {declares}\ncommit\n\
             state create c-S0 1-1 {all}\nstate confirm c-S0 1\nclose s1\nopen s2\n\
             register s2 {again}"
        );
        script.lines().for_each(|line| drop(runner.line(line)));
        let Some((_, Proposal::Register { registration, .. })) = runner.proposed.last() else {
            panic!("the registration is not proposed");
        };
        assert!(encoded_bytes(registration) < COMMAND_BYTES_MAX);
        runner.line("commit");
        let agent = runner.state.agents().next().unwrap();
        assert!(!agent.unavailable.is_empty() && expected.starts_with(&agent.unavailable));
        assert_eq!(agent.unavailable.len() == expected.len(), level == 16);
        let is_lost = |it: &_| !agent.is_available(&volume_name(it).unwrap());
        assert!(agent.total.volumes().filter(|it| is_lost(*it)).eq(&agent.unavailable));
    }
}
