//! The history and edits of a service, and the result of a file with several services.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::ServiceResponse;

/// The last definitions that were applied to a service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ServiceHistory {
    /// From the oldest to the current one.
    pub versions: Vec<ServiceVersion>,
}

/// One applied definition.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ServiceVersion {
    /// Its number, from 1.
    pub version: u64,
    /// The service's revision after it was applied.
    pub revision: u64,
    /// The Unix time at which it was applied, if that is known.
    pub applied_at: Option<f64>,
    /// The principal who applied it.
    pub principal: Option<String>,
    /// The differences from the version before it in the list, without values that may be secret.
    pub differences: Vec<String>,
}

/// A service's file, or an edit of it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ServiceText {
    /// The definition in YAML.
    pub text: String,
    /// Identifies the definition that was read. An edit sends it back unchanged.
    pub digest: String,
}

/// Applies an earlier definition again.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RevertService {
    /// A version in the service's history.
    pub version: u64,
}

/// The result of applying a file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum ServiceResponses {
    /// The file has one service.
    One(ServiceResponse),
    /// The file has several YAML documents.
    Several(ServiceResponseList),
}

/// The result of applying a file with several services.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ServiceResponseList {
    /// In the order in which they were applied.
    pub services: Vec<ServiceResponse>,
}

impl ServiceResponses {
    /// Returns the result for each service.
    #[must_use]
    pub fn all(&self) -> &[ServiceResponse] {
        match self {
            Self::One(service) => std::slice::from_ref(service),
            Self::Several(list) => &list.services,
        }
    }
}
