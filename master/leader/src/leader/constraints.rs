//! Decodes a framework's offer constraints from protobuf into the allocator's types. The API uses
//! it for validation and the leader for allocation, which keeps protobuf out of the allocator.

use std::collections::BTreeMap;

use prost::Message as _;
use proto::mesos::v1::scheduler::OfferConstraints;
use proto::mesos::v1::scheduler::attribute_constraint::predicate::Predicate as WirePredicate;
use proto::mesos::v1::scheduler::attribute_constraint::selector::{
    PseudoattributeType, Selector as WireSelector,
};
use proto::mesos::v1::scheduler::{AttributeConstraint, attribute_constraint};
use resources::types::raw_message::RawMessage;
use resources::types::role::Role;

use crate::allocator::frameworks::constraints::{
    Constraint, Constraints, Pattern, Predicate, Selector,
};

/// Decodes the constraints per role. A role without an entry is unconstrained.
///
/// # Errors
/// Returns the first problem: a malformed message, an invalid role, an invalid or oversized
/// pattern, or an empty constraint.
pub fn offer_constraints(encoded: &RawMessage) -> Result<BTreeMap<Role, Constraints>, String> {
    let wire = OfferConstraints::decode(encoded.as_bytes()).map_err(|error| error.to_string())?;
    let mut constraints = BTreeMap::new();
    for (role, groups) in wire.role_constraints {
        let in_role = |reason: String| format!("offer constraints of role '{role}': {reason}");
        let name = Role::parse(role.clone()).map_err(|error| in_role(error.to_string()))?;
        let mut alternatives = Vec::new();
        for group in groups.groups {
            let parts = group.attribute_constraints.into_iter().map(constraint);
            alternatives.push(parts.collect::<Result<Vec<_>, _>>().map_err(in_role)?);
        }
        let parsed =
            Constraints::try_new(alternatives).map_err(|error| in_role(error.to_string()))?;
        constraints.insert(name, parsed);
    }
    Ok(constraints)
}

fn constraint(wire: AttributeConstraint) -> Result<Constraint, String> {
    let AttributeConstraint { selector, predicate } = wire;
    let selector = selector.selector.ok_or("a constraint has an empty selector")?;
    let predicate = predicate.predicate.ok_or("a constraint has an empty predicate")?;
    Ok(Constraint { selector: self::selector(selector)?, predicate: self::predicate(predicate)? })
}

fn selector(wire: WireSelector) -> Result<Selector, String> {
    match wire {
        WireSelector::AttributeName(name) => Ok(Selector::Attribute(name)),
        WireSelector::PseudoattributeType(kind) => match PseudoattributeType::try_from(kind) {
            Ok(PseudoattributeType::Hostname) => Ok(Selector::Hostname),
            Ok(PseudoattributeType::Region) => Ok(Selector::Region),
            Ok(PseudoattributeType::Zone) => Ok(Selector::Zone),
            Ok(PseudoattributeType::Unknown) | Err(_) => {
                Err(format!("there is no pseudoattribute of type {kind}"))
            }
        },
    }
}

fn predicate(wire: WirePredicate) -> Result<Predicate, String> {
    use attribute_constraint::predicate as wire_predicate;
    let pattern = |text: &str| Pattern::parse(text).map_err(|error| error.to_string());
    Ok(match wire {
        WirePredicate::Exists(wire_predicate::Exists {}) => Predicate::Exists,
        WirePredicate::NotExists(wire_predicate::NotExists {}) => Predicate::NotExists,
        WirePredicate::TextEquals(text) => Predicate::TextEquals(text.value),
        WirePredicate::TextNotEquals(text) => Predicate::TextNotEquals(text.value),
        WirePredicate::TextMatches(text) => Predicate::TextMatches(pattern(&text.regex)?),
        WirePredicate::TextNotMatches(text) => Predicate::TextNotMatches(pattern(&text.regex)?),
    })
}
