//! One text for all spellings of the same ACLs, by which masters are compared.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{Acls, Entities, FALLBACKS, Rule};

impl Acls {
    /// Returns a text that depends on the rules and their order, but not on white space, aliases,
    /// defaults, or the order of actions and names.
    #[must_use]
    pub fn normalized(&self) -> String {
        let side = |entities: &Entities| match entities {
            Entities::Any => json!("ANY"),
            Entities::None => json!("NONE"),
            Entities::Some(names) => json!(names),
            Entities::Roles { exact, parents } => json!([exact, parents]),
        };
        let rule = |rule: &Rule| json!([side(&rule.subjects), side(&rule.objects)]);
        // An empty list equals none, unless it keeps another action's rules from applying.
        let lists = self.rules.iter().filter(|(action, rules)| {
            !rules.is_empty() || FALLBACKS.iter().any(|(of, _)| of == *action)
        });
        let lists: BTreeMap<&str, Vec<Value>> =
            lists.map(|(action, rules)| (action.key(), rules.iter().map(rule).collect())).collect();
        json!([self.permissive, lists]).to_string()
    }
}
