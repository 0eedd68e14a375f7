//! Offer constraints: predicates on agent attributes that restrict a framework's offers in a role.
//!
//! As in Mesos, an agent must satisfy all constraints of at least one group, and only the first
//! attribute with a name counts. Text predicates accept non-text attributes, which leaves the
//! decision to the framework.

use std::fmt;

use regex::{Regex, RegexBuilder};
use resources::cluster::attribute::AttributeValue;

use crate::allocator::types::AgentProfile;

/// Maximum size of a compiled pattern in bytes, which bounds a framework's memory use.
pub const PATTERN_BYTES_MAX: usize = 64 << 10;

/// Alternative groups, of which an agent must satisfy one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Constraints(Vec<Group>);

/// Constraints that must all hold.
pub type Group = Vec<Constraint>;

/// One predicate over one property of an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Constraint {
    /// The property to test.
    pub selector: Selector,
    /// The condition on the property.
    pub predicate: Predicate,
}

/// A property of an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Selector {
    /// The first attribute of this name.
    Attribute(String),
    /// The hostname.
    Hostname,
    /// The region of its fault domain.
    Region,
    /// The zone of its fault domain.
    Zone,
}

/// A condition on a property.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Predicate {
    /// The property exists.
    Exists,
    /// The property does not exist.
    NotExists,
    /// The property exists and, if it is text, equals this.
    TextEquals(String),
    /// The property is absent, not text, or different from this.
    TextNotEquals(String),
    /// The property exists and, if it is text, matches in full.
    TextMatches(Pattern),
    /// The property is absent, not text, or does not match in full.
    TextNotMatches(Pattern),
}

/// A regular expression without back-references, so that matching takes linear time.
#[derive(Debug, Clone)]
pub struct Pattern {
    source: String,
    compiled: Regex,
}

/// The reason why constraints are invalid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InvalidConstraints {
    /// A role has no group, so no agent could match.
    NoGroup,
    /// A group without a constraint.
    EmptyGroup,
    /// The pattern is malformed, or larger than [`PATTERN_BYTES_MAX`] when compiled.
    Pattern {
        /// The pattern.
        source: String,
        /// The error from the regex compiler.
        reason: String,
    },
}

impl fmt::Display for InvalidConstraints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoGroup => f.write_str("offer constraints without a group"),
            Self::EmptyGroup => f.write_str("group without an attribute constraint"),
            Self::Pattern { source, reason } => write!(f, "pattern '{source}': {reason}"),
        }
    }
}

impl std::error::Error for InvalidConstraints {}

impl Constraints {
    /// Validates the groups of one role.
    ///
    /// # Errors
    /// Fails if there is no group or a group is empty.
    pub fn try_new(groups: Vec<Group>) -> Result<Self, InvalidConstraints> {
        if groups.is_empty() {
            return Err(InvalidConstraints::NoGroup);
        }
        if groups.iter().any(Vec::is_empty) {
            return Err(InvalidConstraints::EmptyGroup);
        }
        Ok(Self(groups))
    }
    /// Returns whether the agent satisfies the constraints.
    #[must_use]
    pub fn matches(&self, agent: &AgentProfile) -> bool {
        self.0.iter().any(|group| group.iter().all(|constraint| constraint.holds(agent)))
    }
}

impl Constraint {
    fn holds(&self, agent: &AgentProfile) -> bool {
        let property = match &self.selector {
            Selector::Hostname => Property::Text(&agent.hostname),
            Selector::Region => agent.region.as_deref().map_or(Property::Absent, Property::Text),
            Selector::Zone => agent.zone.as_deref().map_or(Property::Absent, Property::Text),
            Selector::Attribute(name) => {
                match agent
                    .attributes
                    .iter()
                    .find(|attr| attr.name == *name)
                    .map(|attr| &attr.value)
                {
                    None => Property::Absent,
                    Some(AttributeValue::Text(text)) => Property::Text(text),
                    Some(AttributeValue::Scalar(_) | AttributeValue::Ranges(_)) => Property::Other,
                }
            }
        };
        self.predicate.holds(&property)
    }
}

enum Property<'a> {
    Absent,
    Text(&'a str),
    Other,
}

impl Predicate {
    fn holds(&self, property: &Property<'_>) -> bool {
        match (property, self) {
            (Property::Absent, Self::Exists | Self::TextEquals(_) | Self::TextMatches(_)) => false,
            (Property::Absent, _) => true,
            (Property::Text(_) | Property::Other, Self::Exists) => true,
            (Property::Text(_) | Property::Other, Self::NotExists) => false,
            (Property::Text(text), Self::TextEquals(wanted)) => text == wanted,
            (Property::Text(text), Self::TextNotEquals(unwanted)) => text != unwanted,
            (Property::Text(text), Self::TextMatches(pattern)) => pattern.matches(text),
            (Property::Text(text), Self::TextNotMatches(pattern)) => !pattern.matches(text),
            (Property::Other, _) => true,
        }
    }
}

impl Pattern {
    /// Compiles a pattern that must match a whole text.
    ///
    /// # Errors
    /// The pattern is malformed or too large.
    pub fn parse(source: impl Into<String>) -> Result<Self, InvalidConstraints> {
        let source = source.into();
        let anchored = format!("^(?:{source})$");
        // Parsed alone first: unbalanced brackets could otherwise escape the anchors.
        let unanchored = RegexBuilder::new(&source).size_limit(PATTERN_BYTES_MAX).build();
        let built = unanchored.and_then(|_| {
            RegexBuilder::new(&anchored)
                .size_limit(PATTERN_BYTES_MAX)
                .dfa_size_limit(PATTERN_BYTES_MAX)
                .build()
        });
        match built {
            Ok(compiled) => Ok(Self { source, compiled }),
            Err(error) => Err(InvalidConstraints::Pattern { source, reason: error.to_string() }),
        }
    }
    fn matches(&self, text: &str) -> bool {
        self.compiled.is_match(text)
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source
    }
}

impl Eq for Pattern {}

#[cfg(test)]
mod tests {
    use resources::cluster::attribute::Attribute;
    use resources::resource::value::Scalar;

    use super::*;

    fn agent() -> AgentProfile {
        let attribute = |name: &str, value| Attribute { name: name.to_owned(), value };
        AgentProfile {
            hostname: "node-7".into(),
            attributes: Box::new([
                attribute("rack", AttributeValue::Text("r1".to_owned())),
                attribute("rack", AttributeValue::Text("r2".to_owned())),
                attribute("level", AttributeValue::Scalar(Scalar::from_milli(2000))),
            ]),
            region: Some("north".into()),
            ..AgentProfile::default()
        }
    }

    #[track_caller]
    fn check(selector: &str, predicate: Predicate, expected: bool) {
        let selector = match selector {
            "@hostname" => Selector::Hostname,
            "@region" => Selector::Region,
            "@zone" => Selector::Zone,
            name => Selector::Attribute(name.to_owned()),
        };
        let constraint = Constraint { selector, predicate };
        let constraints = Constraints::try_new(vec![vec![constraint]]).unwrap();
        assert_eq!(constraints.matches(&agent()), expected);
    }

    #[test]
    fn predicates() {
        let text = |text: &str| text.to_owned();
        let pattern = |source: &str| Pattern::parse(source).unwrap();
        check("rack", Predicate::Exists, true);
        check("none", Predicate::Exists, false);
        check("none", Predicate::NotExists, true);
        check("rack", Predicate::NotExists, false);
        check("rack", Predicate::TextEquals(text("r1")), true);
        // The first attribute of a name counts.
        check("rack", Predicate::TextEquals(text("r2")), false);
        check("none", Predicate::TextEquals(text("r1")), false);
        check("none", Predicate::TextNotEquals(text("r1")), true);
        check("rack", Predicate::TextNotEquals(text("r1")), false);
        // A non-text attribute passes every text predicate.
        check("level", Predicate::TextEquals(text("9")), true);
        check("level", Predicate::TextNotEquals(text("2")), true);
        check("level", Predicate::TextMatches(pattern("x")), true);
        check("level", Predicate::TextNotMatches(pattern("2")), true);
        check("@hostname", Predicate::TextMatches(pattern("node-[0-9]")), true);
        // The whole text must match, even if the pattern has alternatives.
        check("@hostname", Predicate::TextMatches(pattern("node")), false);
        check("@hostname", Predicate::TextMatches(pattern("node|x")), false);
        check("@hostname", Predicate::TextNotMatches(pattern("node")), true);
        check("@region", Predicate::TextEquals(text("north")), true);
        check("@zone", Predicate::Exists, false);
        check("@zone", Predicate::TextNotMatches(pattern(".*")), true);
    }

    #[test]
    fn groups_are_alternatives() {
        let has = |name: &str| Constraint {
            selector: Selector::Attribute(name.to_owned()),
            predicate: Predicate::Exists,
        };
        let admit = |groups| Constraints::try_new(groups).unwrap().matches(&agent());
        assert!(admit(vec![vec![has("none")], vec![has("rack"), has("level")]]));
        assert!(!admit(vec![vec![has("none")], vec![has("rack"), has("none")]]));
    }

    #[test]
    fn invalid_constraints_are_rejected() {
        assert_eq!(Constraints::try_new(Vec::new()), Err(InvalidConstraints::NoGroup));
        assert_eq!(Constraints::try_new(vec![Vec::new()]), Err(InvalidConstraints::EmptyGroup));
        for bad in ["(", "a)|(b", r"(a)\1", &format!("({}){{1000}}", "a{100}")] {
            let result = Pattern::parse(bad);
            assert!(matches!(result, Err(InvalidConstraints::Pattern { .. })), "{bad}");
        }
    }
}
