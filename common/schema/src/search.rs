//! Searches over flat summaries.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

string_enum! {
    /// The lists that can be searched.
    SearchKind {
        Agents = "agents",
        Roles = "roles",
        Reservations = "reservations",
        Volumes = "volumes",
        Operations = "operations",
        Frameworks = "frameworks",
        Tasks = "tasks",
        Audit = "audit",
    }
}

/// One page of search results.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SearchPage {
    /// The number of matches on all pages. Null for the audit log.
    pub total: Option<usize>,
    /// The matches on this page. Their fields depend on the kind.
    #[schema(value_type = Vec<Object>)]
    pub items: Vec<Value>,
    /// The fields named in `sum`, added up over all matches.
    pub sums: BTreeMap<String, f64>,
    /// For the audit log, the value of `from` that continues the search.
    pub next: Option<String>,
}
