//! The calls of a load, made before it begins: RESERVE and UNRESERVE of little memory in turn, so
//! that nothing adds up. Must not know how they are sent. Next: `drive.rs`.

use serde_json::{Value, json};

use super::target::Ground;

/// Role of everything that a bench reserves.
pub(super) const ROLE: &str = "bench";
/// What one operation reserves, in MB.
const AMOUNT: f64 = 0.01;
/// Operations in one call that is not measured.
const OPERATIONS: usize = 500;

/// A reservation that comes and goes.
#[derive(Debug, Clone)]
pub(super) struct Reservation {
    /// On which agent.
    pub(super) agent_id: String,
    /// Sets it apart from others of the same agent.
    pub(super) label: Option<String>,
    /// Who makes it.
    pub(super) principal: Option<String>,
}

/// What is done with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    /// It is made.
    Reserve,
    /// It is given back.
    Unreserve,
}

/// A cycle of both leaves everything as it was.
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
    /// The resources of it.
    fn resources(&self) -> Value {
        let mut stack = json!({"type": "DYNAMIC", "role": ROLE});
        if let Some(principal) = &self.principal {
            stack["principal"] = json!(principal);
        }
        if let Some(label) = &self.label {
            stack["labels"] = json!({"labels": [{"key": ROLE, "value": label}]});
        }
        json!([{"name": "mem", "type": "SCALAR", "scalar": {"value": AMOUNT},
            "reservations": [stack]}])
    }

    /// The call of the v1 operator API.
    pub(super) fn call(&self, verb: Verb) -> Value {
        let [_, _, kind, member] = verb.names();
        json!({"type": kind, member: {"agent_id": {"value": self.agent_id},
            "resources": self.resources()}})
    }

    /// The path and the body that do it so many times: more than once in a transaction.
    pub(super) fn request(&self, verb: Verb, batch: u16) -> (&'static str, Value) {
        match batch {
            1 => ("/api/v1", self.call(verb)),
            _ => {
                let operations = vec![self.member(verb); batch.into()];
                ("/api/v1/transaction", json!({"operations": operations}))
            }
        }
    }

    /// The call as a member of a transaction.
    pub(super) fn member(&self, verb: Verb) -> Value {
        let [kind, member, ..] = verb.names();
        json!({"agent_id": {"value": self.agent_id}, "type": kind,
            member: {"resources": self.resources()}})
    }
}

/// Makes or gives back many reservations, unmeasured.
pub(super) async fn all(ground: &Ground, verb: Verb, many: &[Reservation]) -> Result<(), String> {
    for some in many.chunks(OPERATIONS) {
        let operations: Vec<Value> = some.iter().map(|each| each.member(verb)).collect();
        ground.post("/api/v1/transaction", &json!({"operations": operations})).await?;
    }
    Ok(())
}

/// `count` reservations, each under a label of its own, on the agents in turn.
pub(super) fn distinct(agents: &[String], count: usize, ground: &Ground) -> Vec<Reservation> {
    let each = |number: usize| Reservation {
        agent_id: agents[number % agents.len()].clone(),
        label: Some(format!("kept-{number}")),
        principal: ground.principal.clone(),
    };
    (0..count).map(each).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_and_members_say_the_same() {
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
