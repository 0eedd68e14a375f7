//! Chooses the agent for a declared item, a new instance or a move. Each caller ranks the
//! candidates and tests their room; the constraints and the reason for a refusal are decided here.

use std::collections::BTreeSet;
use std::fmt;

use resources::cluster::attribute::AttributeValue;
use resources::format::parse;
use resources::types::truncate;

use super::{attribute, attribute_text};
use crate::command::level;
use crate::command::service::definition::{Placement, Spread};
use crate::{Agent, Code, Message, State};

/// The constraints of one choice.
#[derive(Clone, Copy)]
pub struct Chooser<'a> {
    /// The replicated state.
    pub state: &'a State,
    /// The constraints on the agent.
    pub placement: &'a Placement,
    /// The failure domains that the other replicas have.
    pub taken: &'a BTreeSet<String>,
}

/// A constraint that an agent fails. It is displayed as a predicate of the agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unmet {
    /// The agent is not among the listed hosts.
    Host,
    /// The agent lacks an attribute, or has another value.
    Attribute {
        /// The attribute's name.
        name: String,
        /// The placement's value.
        wanted: String,
        /// The agent's value.
        found: Option<String>,
    },
    /// The agent lacks the attribute by which the replicas are spread.
    NoDomain(String),
    /// Another replica has the agent's failure domain.
    Taken(Spread),
}

/// The reason that a candidate was not chosen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Miss<E> {
    /// It fails a constraint.
    Placement(Unmet),
    /// It meets the constraints, but fails the caller's test.
    Refused(E),
}

/// The candidate that came closest, or `None` if there was no candidate.
pub type Closest<'a, E> = Option<(&'a Agent, Miss<E>)>;

impl Chooser<'_> {
    /// Returns the first candidate that meets the constraints and passes `try_on`.
    ///
    /// # Errors
    /// Returns the first of the candidates that meet the most constraints.
    pub fn choose<'a, T, E>(
        self,
        candidates: impl IntoIterator<Item = &'a Agent>,
        mut try_on: impl FnMut(&'a Agent) -> Result<T, E>,
    ) -> Result<(&'a Agent, T), Closest<'a, E>> {
        let (mut closest, mut least) = (None, usize::MAX);
        for agent in candidates {
            let (distance, miss) = match self.check(agent).map(|()| try_on(agent)) {
                Ok(Ok(result)) => return Ok((agent, result)),
                Ok(Err(error)) => (0, Miss::Refused(error)),
                Err(unmet) => (self.distance(agent, &unmet), Miss::Placement(unmet)),
            };
            if distance < least {
                (closest, least) = (Some((agent, miss)), distance);
            }
        }
        Err(closest)
    }

    /// Checks the constraints on one agent.
    ///
    /// # Errors
    /// Returns the first constraint that the agent fails.
    pub fn check(self, agent: &Agent) -> Result<(), Unmet> {
        let Placement { spread, attributes, hosts } = self.placement;
        let is_own = |host: &String| {
            [&agent.info.hostname, &agent.info.host].iter().any(|it| it.eq_ignore_ascii_case(host))
        };
        if !hosts.is_empty() && !hosts.iter().any(is_own) {
            return Err(Unmet::Host);
        }
        if let Some((name, wanted)) = attributes.iter().find(|it| !self.has(agent, it.0, it.1)) {
            let found = attribute(agent, name).map(attribute_text);
            return Err(Unmet::Attribute { name: name.clone(), wanted: wanted.clone(), found });
        }
        let is_taken = self.placement.domain(agent).map(|domain| self.taken.contains(&domain));
        match (spread, is_taken) {
            (None, _) | (Some(_), Some(false)) => Ok(()),
            (Some(Spread::Attribute(name)), None) => Err(Unmet::NoDomain(name.clone())),
            (Some(spread), _) => Err(Unmet::Taken(spread.clone())),
        }
    }

    fn has(self, agent: &Agent, name: &str, wanted: &str) -> bool {
        let Some(value) = attribute(agent, name) else { return false };
        if let AttributeValue::Text(text) = value {
            return text == wanted;
        }
        // An agent stores `os:22.10` as the number 22.1, so the wanted text is parsed likewise.
        let is_typed_alike = || {
            let typed = parse::attributes(&format!("name:{wanted}"));
            matches!(typed.as_deref(), Ok([typed]) if typed.value == *value)
        };
        attribute_text(value) == wanted
            || self.state.level >= level::AGENT_CHOICE && is_typed_alike()
    }

    fn distance(self, agent: &Agent, unmet: &Unmet) -> usize {
        let wanted = self.placement.attributes.iter();
        match unmet {
            Unmet::Taken(_) => 1,
            Unmet::NoDomain(_) => 2,
            Unmet::Attribute { .. } => 2 + wanted.filter(|it| !self.has(agent, it.0, it.1)).count(),
            Unmet::Host => 3 + wanted.len(),
        }
    }
}

impl Unmet {
    /// Returns the constraint's key in a file.
    #[must_use]
    pub const fn key(&self) -> &'static str {
        match self {
            Self::Host => "hosts",
            Self::Attribute { .. } => "attributes",
            Self::NoDomain(_) | Self::Taken(_) => "spread",
        }
    }
}

impl fmt::Display for Unmet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "does not meet `{}", self.key())?;
        match self {
            Self::Host => write!(f, "`: it is not listed"),
            Self::Attribute { name, wanted, found } => {
                write!(f, ": {{{name}: {}}}`: it has ", truncate::text(wanted))?;
                match found {
                    Some(found) => write!(f, "{name}:{}", truncate::text(found)),
                    None => write!(f, "no attribute {name}"),
                }
            }
            Self::NoDomain(name) => write!(f, "`: it has no attribute {name}"),
            Self::Taken(Spread::Agent) => write!(f, "`: it has another replica"),
            Self::Taken(Spread::Attribute(name)) => write!(f, "`: its {name} is taken"),
        }
    }
}

impl From<Unmet> for Message {
    fn from(unmet: Unmet) -> Self {
        Self::from(match unmet {
            Unmet::Host => Code::HostNotListed,
            Unmet::Attribute { name, wanted, .. } => Code::LacksAttribute(name, Some(wanted)),
            Unmet::NoDomain(name) => Code::LacksAttribute(name, None),
            Unmet::Taken(Spread::Agent) => Code::AgentTaken,
            Unmet::Taken(Spread::Attribute(name)) => Code::DomainTaken(name),
        })
    }
}
