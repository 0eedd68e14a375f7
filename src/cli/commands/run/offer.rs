//! Picks the task's resources from an offer, or says what the offer lacks.

use proto::mesos::v1::{AgentId, Offer, Resource, value};

use crate::cli::output::{abbreviate, human};

/// The requirements of the task.
#[derive(Debug)]
pub(super) struct Needs {
    pub(super) cpus: f64,
    /// In MiB.
    pub(super) mem: f64,
    pub(super) agent_id: Option<String>,
    /// The id and role of a volume on that agent.
    pub(super) volume: Option<(String, String)>,
}

impl Needs {
    /// Returns whether the task may run on this agent.
    pub(super) fn allow(&self, agent_id: &AgentId) -> bool {
        self.agent_id.as_ref().is_none_or(|id| agent_id.value == *id)
    }

    /// Returns the resources to launch with, or the reason why the offer is not enough.
    pub(super) fn pick(&self, offer: &Offer) -> Result<Vec<Resource>, String> {
        let (offered, agent) = (&offer.resources, &offer.agent_id.value);
        let agent = abbreviate::short(agent).unwrap_or(agent);
        let mut picked = Vec::new();
        if let Some((id, role)) = &self.volume {
            let is_volume = |resource: &&Resource| {
                let persistence = resource.disk.as_ref().and_then(|disk| disk.persistence.as_ref());
                persistence.is_some_and(|it| it.id == *id)
                    && resource.reservations.last().is_some_and(|top| top.role() == role)
            };
            picked.push(offered.iter().find(is_volume).cloned().ok_or_else(|| {
                format!(
                    "volume {id} is not on offer; a task or another framework may hold it, or it \
                     may be unavailable or wait for an import; see `holdfast volume list`"
                )
            })?);
        }
        for (name, wanted) in [("cpus", self.cpus), ("mem", self.mem)] {
            picked.extend(take(offered, name, wanted).map_err(|available| {
                let amount = |amount: f64| human::amount(name, &format!("{amount:.3}"));
                let (wanted, available) = (amount(wanted), amount(available));
                format!("the task needs {wanted}; agent {agent} offers {available}")
            })?);
        }
        Ok(picked)
    }
}

/// Takes an amount of a scalar, unreserved resources first: a stopped service may want its
/// reservation back. Returns the offered amount if it is too small.
fn take(offered: &[Resource], name: &str, wanted: f64) -> Result<Vec<Resource>, f64> {
    // Mesos' scalars have three decimals, and whole numbers add up exactly.
    let thousandths = |amount: f64| (amount * 1000.0).round();
    let mut sources: Vec<&Resource> = offered.iter().filter(|it| it.name == name).collect();
    sources.sort_by_key(|resource| resource.reservations.len());
    let (mut missing, mut taken) = (thousandths(wanted), Vec::new());
    for source in sources {
        let amount = thousandths(source.scalar.unwrap_or_default().value).min(missing);
        if amount > 0.0 {
            let scalar = Some(value::Scalar { value: amount / 1000.0 });
            taken.push(Resource { scalar, ..source.clone() });
            missing -= amount;
        }
    }
    if missing > 0.0 { Err(wanted - missing / 1000.0) } else { Ok(taken) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unreserved_resources_go_first_and_a_shortage_is_named() {
        let db = json!([{"role": "db"}]);
        let resources = [
            json!({"name": "cpus", "scalar": {"value": 1.0}, "reservations": db}),
            json!({"name": "cpus", "scalar": {"value": 0.1}}),
            json!({"name": "mem", "scalar": {"value": 64.0}}),
            json!({"name": "disk", "reservations": db, "disk": {"persistence": {"id": "v"}}}),
        ];
        let resources = resources.map(|mut it| {
            it["type"] = json!("SCALAR");
            proto::json::decode(it.to_string().as_bytes()).unwrap()
        });
        let agent_id = AgentId { value: "a".to_owned() };
        let offer = Offer { agent_id, resources: resources.into(), ..Offer::default() };
        let needs = |cpus, volume: &str| Needs {
            cpus,
            mem: 64.0,
            agent_id: None,
            volume: Some((volume.to_owned(), "db".to_owned())),
        };
        let picked = needs(0.3, "v").pick(&offer).unwrap();
        let amounts: Vec<_> = picked.iter().map(|it| Some(it.scalar?.value)).collect();
        assert_eq!(amounts, [None, Some(0.1), Some(0.2), Some(64.0)]);
        assert_eq!(picked[2].reservations[0].role(), "db");
        let shortage = needs(2.0, "v").pick(&offer).unwrap_err();
        assert_eq!(shortage, "the task needs cpus 2; agent a offers cpus 1.1");
        assert!(needs(1.0, "w").pick(&offer).unwrap_err().starts_with("volume w is not on offer"));
    }
}
