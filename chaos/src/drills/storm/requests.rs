//! Translates account operations into API calls, and API responses into account states.

use std::collections::BTreeMap;

use anyhow::Context as _;
use linearizability::account::{Account, AccountOp};
use serde_json::{Value, json};

use super::worker::AccountAddress;
use crate::client::observe;
use crate::drills::workload::{Workload, decimal};

/// Paths of a single operator call and of a transaction.
const CALL_PATH: &str = "/api/v1";
const TRANSACTION_PATH: &str = "/api/v1/transaction";

/// Builds the call for `moves`: a Mesos call for one operation, a transaction for several.
pub(super) fn call(
    workload: &Workload,
    accounts: &[AccountAddress],
    moves: &[(usize, Vec<AccountOp>)],
) -> (&'static str, Value) {
    if let [(account, only)] = moves
        && let [by] = only.as_slice()
    {
        let address = &accounts[*account];
        let (kind, _, mut body) = operation(workload, &address.label, *by);
        body["agent_id"] = json!({"value": workload.agents[address.agent]});
        return (CALL_PATH, json!({"type": kind, kind.to_lowercase(): body}));
    }
    let operations = moves.iter().flat_map(|(account, moves)| {
        let address = &accounts[*account];
        moves.iter().map(|by| {
            let (_, kind, body) = operation(workload, &address.label, *by);
            let agent_id = &workload.agents[address.agent];
            json!({"agent_id": agent_id, "type": kind, kind.to_lowercase(): body})
        })
    });
    (TRANSACTION_PATH, json!({"operations": operations.collect::<Vec<Value>>()}))
}

/// Returns the operator call type, the operation type and their shared body.
fn operation(
    workload: &Workload,
    label: &str,
    by: AccountOp,
) -> (&'static str, &'static str, Value) {
    let disk = |milli| workload.reserved("disk", milli, label);
    let volume = |number: u8, milli| workload.volume(label, &volume_id(label, number), milli);
    match by {
        AccountOp::Reserve(milli) => {
            ("RESERVE_RESOURCES", "RESERVE", json!({"resources": [disk(milli)]}))
        }
        AccountOp::Unreserve(milli) => {
            ("UNRESERVE_RESOURCES", "UNRESERVE", json!({"resources": [disk(milli)]}))
        }
        AccountOp::Create { volume: number, milli } => {
            ("CREATE_VOLUMES", "CREATE", json!({"volumes": [volume(number, milli)]}))
        }
        AccountOp::Destroy { volume: number, milli } => {
            ("DESTROY_VOLUMES", "DESTROY", json!({"volumes": [volume(number, milli)]}))
        }
        AccountOp::Grow { volume: number, milli, by } => {
            let body = json!({"volume": volume(number, milli), "addition": disk(by)});
            ("GROW_VOLUME", "GROW_VOLUME", body)
        }
        AccountOp::Shrink { volume: number, milli, by } => {
            let subtract = json!({"value": decimal(by)});
            let body = json!({"volume": volume(number, milli), "subtract": subtract});
            ("SHRINK_VOLUME", "SHRINK_VOLUME", body)
        }
    }
}

fn volume_id(label: &str, number: u8) -> String {
    format!("{label}-{number}")
}

/// Parses the state of each account from `/slaves`.
pub(super) fn read(
    slaves: &Value,
    agents: &[String],
    accounts: &[AccountAddress],
    prefix: &str,
) -> anyhow::Result<Vec<Account>> {
    let mut by_agent = Vec::new();
    for http in agents {
        let entry = observe::slave(slaves, http).or_else(|| observe::unreachable(slaves, http));
        let entry = entry.with_context(|| format!("{http} is on no list"))?;
        by_agent.push(observe::groups(&entry["reserved_resources_full"], prefix)?);
    }
    let state_of = |address: &AccountAddress| {
        account(by_agent[address.agent].get(&address.label), &address.label)
    };
    accounts.iter().map(state_of).collect()
}

/// Converts the resources under a label into an account state.
pub(super) fn account(group: Option<&observe::Group>, label: &str) -> anyhow::Result<Account> {
    let Some(group) = group else { return Ok(Account::default()) };
    let mut volumes = BTreeMap::new();
    for (id, milli) in &group.volumes {
        let number = id.strip_prefix(label).and_then(|rest| rest.strip_prefix('-')?.parse().ok());
        let number = number.with_context(|| format!("volume {id} under {label}"))?;
        let previous = volumes.insert(number, *milli);
        anyhow::ensure!(previous.is_none(), "volume {id} is there twice");
    }
    Ok(Account { balance: group.plain.iter().map(|(_, milli)| milli).sum(), volumes })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::Client;

    #[test]
    fn one_op_is_a_call_and_several_are_a_transaction() {
        let workload = Workload {
            client: Client::new(None).unwrap(),
            masters: vec!["a:1".into()],
            agents: vec!["c-S0".into(), "c-S1".into()],
        };
        let address = |agent| AccountAddress { agent, label: format!("l{agent}"), is_bank: false };
        let accounts = [address(0), address(1)];
        let grow = AccountOp::Grow { volume: 2, milli: 1_500, by: 250 };
        let (path, body) = call(&workload, &accounts, &[(0, vec![grow])]);
        assert_eq!((path, &body["type"]), (CALL_PATH, &json!("GROW_VOLUME")));
        let grown = &body["grow_volume"];
        assert_eq!(grown["agent_id"]["value"], "c-S0");
        assert_eq!(grown["volume"]["disk"]["persistence"]["id"], "l0-2");
        assert_eq!(grown["volume"]["scalar"]["value"].to_string(), "1.5");

        let moves = [(0, vec![AccountOp::Unreserve(1)]), (1, vec![AccountOp::Reserve(1)])];
        let (path, body) = call(&workload, &accounts, &moves);
        assert_eq!(path, TRANSACTION_PATH);
        assert_eq!(body["operations"][0]["type"], "UNRESERVE");
        assert_eq!(body["operations"][1]["agent_id"], "c-S1");
        assert_eq!(body["operations"][1]["reserve"]["resources"][0]["name"], "disk");
    }
}
