//! Parses Mesos' ACL JSON into typed rules and matches a subject and object against them. The
//! `authz` module decides which permissions a request needs. `normal.rs` makes ACLs comparable.
#![deny(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    clippy::float_arithmetic,
    clippy::wildcard_enum_match_arm,
    clippy::match_wildcard_for_single_variants
)]

mod normal;

use std::collections::{BTreeMap, BTreeSet};

use resources::types::id::Principal;
use serde::Deserialize;
use serde_json::{Map, Value};
use thiserror::Error;

use super::action::{
    ALIASES, Action, ENDPOINT_PATHS, FALLBACKS, FORMERLY_IGNORED, FORMERLY_UNKNOWN, IGNORED_KEYS,
    OBSOLETE_KEYS, ObjectKind, PREREQUISITES,
};

/// A parsed set of access control lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acls {
    /// The result if no rule matches.
    permissive: bool,
    rules: BTreeMap<Action, Vec<Rule>>,
    /// The first key that the previous release rejects.
    new_key: Option<&'static str>,
    /// The source JSON.
    pub(super) text: String,
}

/// One ACL rule.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Rule {
    subjects: Entities,
    objects: Entities,
}

/// The subjects or objects of a rule.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Entities {
    Any,
    None,
    Some(BTreeSet<String>),
    /// The `exact` roles, and every role strictly below one of `parents`.
    Roles {
        exact: BTreeSet<String>,
        parents: BTreeSet<String>,
    },
}

/// A malformed ACL document.
#[derive(Debug, Error)]
pub enum InvalidAcls {
    #[error("expected a JSON object with a list of rules per action: {0}")]
    Json(#[source] serde_json::Error),
    #[error("'permissive': expected true or false")]
    Permissive,
    #[error("'{key}' is not an ACL action, so its rules would be ignored; check the spelling")]
    UnknownAction { key: String },
    #[error("'{key}' is replaced by '{by}'{}", if *both { ", which is also set" } else { "" })]
    Replaced { key: &'static str, by: &'static str, both: bool },
    #[error("'{key}': expected a list of rules")]
    NoList { key: String },
    #[error("'{key}', rule {index}: expected exactly 'principals' and '{object_key}'")]
    Rule { key: &'static str, index: usize, object_key: &'static str },
    #[error(
        "'{key}', rule {index}, '{side}': expected {{\"values\":[…]}}, {{\"type\":\"ANY\"}} or \
         {{\"type\":\"NONE\"}}"
    )]
    Entities { key: &'static str, index: usize, side: &'static str },
    #[error("'{key}', rule {index}: '{object_key}' can only be ANY or NONE")]
    Whole { key: &'static str, index: usize, object_key: &'static str },
    #[error(
        "'get_endpoints', rule {index}: expected one of {}, found '{path}'",
        ENDPOINT_PATHS.join(" ")
    )]
    Path { index: usize, path: String },
}

impl Acls {
    /// Parses Mesos' ACL JSON. Unlike Mesos, it rejects unknown keys, because ignoring a misspelt
    /// key would silently drop its rules. Malformed rules that the previous release accepted deny
    /// their action to everyone, so that an upgrade does not make the whole document unusable.
    ///
    /// # Errors
    /// Names the invalid action and rule.
    pub fn parse(text: &str) -> Result<Self, InvalidAcls> {
        Self::parse_with(text, |error| {
            tracing::warn!(%error, "invalid ACL rule; denying its action to everyone");
            Ok(vec![Rule { subjects: Entities::None, objects: Entities::None }])
        })
    }

    /// Parses newly submitted ACLs, rejecting every malformed rule.
    ///
    /// # Errors
    /// Names the invalid action and rule.
    pub fn parse_strictly(text: &str) -> Result<Self, InvalidAcls> {
        Self::parse_with(text, Err)
    }

    fn parse_with(
        text: &str,
        on_formerly_ignored: fn(InvalidAcls) -> Result<Vec<Rule>, InvalidAcls>,
    ) -> Result<Self, InvalidAcls> {
        let mut lists: Map<String, Value> =
            serde_json::from_str(text).map_err(InvalidAcls::Json)?;
        let permissive = match lists.remove("permissive") {
            None => true,
            Some(Value::Bool(permissive)) => permissive,
            Some(_) => return Err(InvalidAcls::Permissive),
        };
        if let Some((key, by)) = OBSOLETE_KEYS.iter().find(|(key, _)| lists.contains_key(*key)) {
            return Err(InvalidAcls::Replaced { key, by, both: lists.contains_key(*by) });
        }
        let new_key =
            FORMERLY_UNKNOWN.iter().map(|action| action.key()).find(|key| lists.contains_key(*key));
        let mut rules = BTreeMap::new();
        for (key, list) in lists {
            let Value::Array(list) = list else { return Err(InvalidAcls::NoList { key }) };
            if let Some(action) = Action::ALL.iter().find(|action| action.key() == key) {
                let mut parsed = parse_rules(*action, &list);
                if FORMERLY_IGNORED.contains(action) {
                    parsed = parsed.or_else(on_formerly_ignored);
                }
                rules.insert(*action, parsed?);
            } else if let Some((_, action)) = ALIASES.iter().find(|(alias, _)| *alias == key) {
                let parsed = parse_rules(*action, &list).or_else(on_formerly_ignored)?;
                rules.entry(*action).or_insert(parsed);
            } else if !IGNORED_KEYS.contains(&key.as_str()) {
                return Err(InvalidAcls::UnknownAction { key });
            }
        }
        Ok(Self { permissive, rules, new_key, text: text.to_owned() })
    }

    /// Returns a key of these ACLs that masters of the previous release cannot parse.
    #[must_use]
    pub const fn new_key(&self) -> Option<&'static str> {
        self.new_key
    }

    /// Returns whether these ACLs have a key that masters of 0.2.0 cannot parse.
    #[must_use]
    pub fn has_key_unknown_to_0_2(&self) -> bool {
        self.rules.contains_key(&Action::RunDrill)
            || FALLBACKS.iter().any(|(action, _)| self.rules.contains_key(action))
    }

    /// Returns whether these ACLs have a key that masters of 0.5.0 cannot parse.
    #[must_use]
    pub fn has_key_unknown_to_0_5(&self) -> bool {
        Action::SELF_MANAGEMENT.iter().any(|action| self.rules.contains_key(action))
    }

    /// Returns whether `subject` may perform `action` on `object`. The first rule that matches both
    /// decides. `None` means an anonymous subject or any object, and matches only ANY and NONE.
    /// Without a matching rule, `permissive` and the action's prerequisites decide.
    #[must_use]
    pub fn may(&self, action: Action, subject: Option<&str>, object: Option<&str>) -> bool {
        let action = self.deciding(action);
        let matches = |rule: &&Rule| rule.subjects.matches(subject) && rule.covers(action, object);
        if let Some(rule) = self.rules_of(action).iter().find(matches) {
            return rule.allows();
        }
        let prerequisites = PREREQUISITES.iter().filter(|(of, _)| *of == action);
        // ACLs that were written before drills existed must not let everyone cause failovers.
        self.permissive
            && action != Action::RunDrill
            && !Action::SELF_MANAGEMENT.contains(&action)
            && prerequisites.flat_map(|(_, others)| others.iter()).all(|other| {
                if object.is_some() && other.object_key() == action.object_key() {
                    self.may(*other, subject, object)
                } else {
                    self.may_on_all_objects(*other, subject)
                }
            })
    }

    /// Returns whether no object of `action` is denied to `subject`.
    pub(super) fn may_on_all_objects(&self, action: Action, subject: Option<&str>) -> bool {
        let decides = |rule: &&Rule| {
            rule.subjects.matches(subject) && (rule.objects.matches(None) || !rule.allows())
        };
        self.rules_of(self.deciding(action))
            .iter()
            .find(decides)
            .map_or(self.permissive, Rule::allows)
    }

    /// Returns whether a rule of an action lists the subject.
    pub(super) fn names(&self, action: Action, subject: Option<&str>) -> bool {
        let mut lists = self.rules_of(action).iter().map(|rule| &rule.subjects);
        lists.any(|it| matches!(it, Entities::Some(_)) && it.matches(subject))
    }

    /// Returns whether the rules forbid a team to run as a user. One that they list is treated like
    /// any principal. For the others, only the rules that list the user count.
    pub(super) fn denies_user(&self, subject: Option<&str>, user: Option<&str>) -> bool {
        if self.names(Action::RunTask, subject) {
            return !self.may(Action::RunTask, subject, user);
        }
        let matches = |rule: &&Rule| {
            matches!(rule.objects, Entities::Some(_))
                && rule.subjects.matches(subject)
                && rule.covers(Action::RunTask, user)
        };
        self.rules_of(Action::RunTask).iter().find(matches).is_some_and(|rule| !rule.allows())
    }

    /// Returns the part of an ACL document that says who may run as which user.
    #[must_use]
    pub fn run_rules(text: &str) -> String {
        let mut lists: Map<String, Value> = serde_json::from_str(text).unwrap_or_default();
        lists.retain(|key, _| key == "permissive" || key == Action::RunTask.key());
        Value::Object(lists).to_string()
    }

    fn deciding(&self, action: Action) -> Action {
        let fallback = FALLBACKS.iter().find(|(of, _)| *of == action);
        fallback.filter(|_| !self.rules.contains_key(&action)).map_or(action, |it| it.1)
    }

    fn rules_of(&self, action: Action) -> &[Rule] {
        self.rules.get(&action).map_or(&[], Vec::as_slice)
    }

    /// Returns ACLs that deny everything, as a fallback for ACLs that this version cannot parse.
    #[must_use]
    pub fn deny_all() -> Self {
        let text = r#"{"permissive": false}"#.to_owned();
        Self { permissive: false, rules: BTreeMap::new(), new_key: None, text }
    }

    /// Returns whether the principal may replace the ACLs. This needs an explicit rule:
    /// `permissive` does not grant it.
    #[must_use]
    pub fn may_replace(&self, principal: Option<&Principal>) -> bool {
        let (action, subject) = (Action::ManageAcls, principal.map(Principal::as_str));
        self.has_rules(action)
            && self.may(action, subject, None)
            && self.rules[&action].iter().any(|rule| rule.subjects.matches(subject))
    }

    /// Returns whether the action has any rules. Without rules, `permissive` decides.
    #[must_use]
    pub fn has_rules(&self, action: Action) -> bool {
        self.rules.get(&action).is_some_and(|rules| !rules.is_empty())
    }
}

impl Rule {
    fn covers(&self, action: Action, object: Option<&str>) -> bool {
        let (Entities::Some(listed), Some(user), "users") =
            (&self.objects, object, action.object_key())
        else {
            return self.objects.matches(object);
        };
        // A uid must not get around a rule against running as its name.
        let runs = [Action::RunTask, Action::LaunchNestedAsUser, Action::LaunchSessionAsUser];
        let is_cautious = !self.allows() && runs.contains(&action);
        listed.iter().any(|listed| super::user::covers(listed, user, is_cautious))
    }

    const fn allows(&self) -> bool {
        self.subjects.allows() && self.objects.allows()
    }
}

impl Entities {
    fn matches(&self, name: Option<&str>) -> bool {
        match self {
            // NONE matches everything, in order to deny it.
            Self::Any | Self::None => true,
            Self::Some(values) => name.is_some_and(|name| values.contains(name)),
            Self::Roles { exact, parents } => name.is_some_and(|name| {
                let mut ancestors = name.match_indices('/').map(|(at, _)| &name[..at]);
                exact.contains(name) || ancestors.any(|ancestor| parents.contains(ancestor))
            }),
        }
    }

    /// Returns whether a match allows the action.
    const fn allows(&self) -> bool {
        match self {
            Self::Any | Self::Some(_) | Self::Roles { .. } => true,
            Self::None => false,
        }
    }
}

fn parse_rules(action: Action, list: &[Value]) -> Result<Vec<Rule>, InvalidAcls> {
    let (key, object_key) = (action.key(), action.object_key());
    let mut rules = Vec::new();
    for (index, rule) in list.iter().enumerate() {
        let invalid_rule = || InvalidAcls::Rule { key, index, object_key };
        let sides = rule.as_object().filter(|sides| sides.len() == 2).ok_or_else(invalid_rule)?;
        let side = |side: &'static str| {
            let entities = parse_entities(sides.get(side).ok_or_else(invalid_rule)?);
            entities.ok_or(InvalidAcls::Entities { key, index, side })
        };
        let (subjects, objects) = (side("principals")?, side(object_key)?);
        check_objects(action, index, &objects)?;
        let objects =
            if action.object_kind() == ObjectKind::Roles { expand_roles(objects) } else { objects };
        rules.push(Rule { subjects, objects });
    }
    Ok(rules)
}

/// Interprets object names as roles, where `parent/%` means the subtree below `parent`.
fn expand_roles(objects: Entities) -> Entities {
    let Entities::Some(names) = objects else { return objects };
    let (subtrees, exact): (BTreeSet<String>, BTreeSet<String>) =
        names.into_iter().partition(|role| role.ends_with("/%"));
    let parents = subtrees.iter().map(|subtree| subtree.trim_end_matches("/%").to_owned());
    Entities::Roles { exact, parents: parents.collect() }
}

fn check_objects(action: Action, index: usize, objects: &Entities) -> Result<(), InvalidAcls> {
    let (key, object_key) = (action.key(), action.object_key());
    let Entities::Some(values) = objects else { return Ok(()) };
    match action.object_kind() {
        ObjectKind::Roles | ObjectKind::Names => Ok(()),
        ObjectKind::Whole => Err(InvalidAcls::Whole { key, index, object_key }),
        ObjectKind::Paths => {
            match values.iter().find(|path| !ENDPOINT_PATHS.contains(&path.as_str())) {
                None => Ok(()),
                Some(path) => Err(InvalidAcls::Path { index, path: path.clone() }),
            }
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct EntitiesForm {
    #[serde(default, rename = "type")]
    kind: Option<String>,
    #[serde(default)]
    values: Option<Vec<String>>,
}

/// Parses one side of a rule. As in Mesos, `values` is ignored with ANY or NONE.
fn parse_entities(value: &Value) -> Option<Entities> {
    let form = EntitiesForm::deserialize(value).ok()?;
    match (form.kind.as_deref(), form.values) {
        (Some("ANY"), _) => Some(Entities::Any),
        (Some("NONE"), _) => Some(Entities::None),
        (None | Some("SOME"), Some(values)) => Some(Entities::Some(values.into_iter().collect())),
        (None | Some(_), _) => None,
    }
}

#[cfg(test)]
mod tests;
