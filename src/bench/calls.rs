//! Builds a benchmark's requests in advance. They alternate RESERVE and UNRESERVE of a little
//! memory, so the state does not grow.

use serde_json::{Value, json};

use super::target::ClusterApi;

/// Role of everything that a bench reserves.
pub(super) const ROLE: &str = "bench";
/// Memory reserved by one operation, in MiB.
const AMOUNT_MB: f64 = 0.01;
/// Operations per transaction during setup and teardown.
const OPERATIONS_PER_TRANSACTION: usize = 500;

/// A reservation that is repeatedly made and released.
#[derive(Debug, Clone)]
pub(super) struct Reservation {
    /// The agent to reserve on.
    pub(super) agent_id: String,
    /// Distinguishes it from other reservations on the same agent.
    pub(super) label: Option<String>,
    /// The reserving principal.
    pub(super) principal: Option<String>,
}

/// The operation on a reservation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    /// RESERVE.
    Reserve,
    /// UNRESERVE.
    Unreserve,
}

/// One cycle, which leaves the state unchanged.
pub(super) const CYCLE: [Verb; 2] = [Verb::Reserve, Verb::Unreserve];

impl Verb {
    const fn names(self) -> [&'static str; 4] {
        match self {
            Self::Reserve => ["RESERVE", "reserve", "RESERVE_RESOURCES", "reserve_resources"],
            Self::Unreserve => {
                ["UNRESERVE", "unreserve", "UNRESERVE_RESOURCES", "unreserve_resources"]
            }
        }
    }
}

impl Reservation {
    /// Builds the reserved resources.
    fn resources(&self) -> Value {
        let mut stack = json!({"type": "DYNAMIC", "role": ROLE});
        if let Some(principal) = &self.principal {
            stack["principal"] = json!(principal);
        }
        if let Some(label) = &self.label {
            stack["labels"] = json!({"labels": [{"key": ROLE, "value": label}]});
        }
        json!([{"name": "mem", "type": "SCALAR", "scalar": {"value": AMOUNT_MB},
            "reservations": [stack]}])
    }

    /// Builds the v1 operator API call.
    pub(super) fn call(&self, verb: Verb) -> Value {
        let [_, _, kind, member] = verb.names();
        json!({"type": kind, member: {"agent_id": {"value": self.agent_id},
            "resources": self.resources()}})
    }

    /// Returns the path and body for `batch` operations; more than one makes a transaction.
    pub(super) fn request(&self, verb: Verb, batch: u16) -> (&'static str, Value) {
        match batch {
            1 => ("/api/v1", self.call(verb)),
            _ => {
                let operations = vec![self.member(verb); batch.into()];
                ("/api/v1/transaction", json!({"operations": operations}))
            }
        }
    }

    /// Builds the operation as a member of a transaction.
    pub(super) fn member(&self, verb: Verb) -> Value {
        let [kind, member, ..] = verb.names();
        json!({"agent_id": {"value": self.agent_id}, "type": kind,
            member: {"resources": self.resources()}})
    }
}

/// Makes or releases many reservations, unmeasured.
pub(super) async fn apply_all(
    api: &ClusterApi,
    verb: Verb,
    reservations: &[Reservation],
) -> Result<(), String> {
    for chunk in reservations.chunks(OPERATIONS_PER_TRANSACTION) {
        let operations: Vec<Value> = chunk.iter().map(|each| each.member(verb)).collect();
        api.post("/api/v1/transaction", &json!({"operations": operations})).await?;
    }
    Ok(())
}

/// Builds `count` reservations with distinct labels, round-robin over the agents.
pub(super) fn distinct_reservations(
    agents: &[String],
    count: usize,
    api: &ClusterApi,
) -> Vec<Reservation> {
    let each = |number: usize| Reservation {
        agent_id: agents[number % agents.len()].clone(),
        label: Some(format!("kept-{number}")),
        principal: api.principal.clone(),
    };
    (0..count).map(each).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_and_transaction_members_match() {
        let label = Some("7".to_owned());
        let reservation =
            Reservation { agent_id: "c-S0".to_owned(), label, principal: Some("ops".to_owned()) };
        let call = reservation.call(Verb::Unreserve);
        assert_eq!(call["type"], "UNRESERVE_RESOURCES");
        let member = reservation.member(Verb::Unreserve);
        assert_eq!(member["type"], "UNRESERVE");
        assert_eq!(call["unreserve_resources"]["resources"], member["unreserve"]["resources"]);
        assert_eq!(member["unreserve"]["resources"][0]["reservations"][0]["principal"], "ops");
    }
}
