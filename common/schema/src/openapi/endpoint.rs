//! Describes one method of one route as an OpenAPI operation.

use serde_json::{Value, json};
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

use crate::filters::{BOOLEAN, GONE, LABEL};
use crate::outcome::ErrorBody;

const JSON: &str = "application/json";

/// The status, component name and meaning of each error response.
const ERRORS: [(u16, &str, &str); 16] = [
    (307, "NotLeader", "This master is not the leader. Nothing was changed."),
    (400, "BadRequest", "The request is malformed or invalid."),
    (401, "Unauthenticated", "The credentials are missing or wrong."),
    (403, "Forbidden", "The caller lacks a permission."),
    (404, "NotFound", "The object does not exist, or the caller may not view it."),
    (406, "NotAcceptable", "`Accept` allows no supported media type."),
    (409, "Conflict", "The call conflicts with the state of the cluster."),
    (412, "VersionMismatch", "The agent has another `resource_version`."),
    (413, "TooLarge", "The request exceeds a limit."),
    (415, "UnsupportedMediaType", "The `Content-Type` is not supported."),
    (422, "KeyReused", "The idempotency key was used for a different call."),
    (429, "TooManyKeys", "The masters cannot store another idempotency key now."),
    (501, "NotImplemented", "The type of the call is `UNKNOWN`."),
    (503, "Unavailable", "No leader can take the call now. Nothing was changed."),
    (504, "OutcomeUnknown", "The outcome is unknown, or `timeout` passed. Retry with the key."),
    (507, "DiskFull", "The disks of the masters are full. Nothing was changed."),
];

/// Returns the shared error responses by name.
pub(super) fn error_responses() -> Value {
    let mut responses = json!({});
    for (status, name, description) in ERRORS {
        let response = &mut responses[name];
        response["description"] = json!(description);
        if status != 307 {
            response["content"][JSON]["schema"] = reference(&ErrorBody::name());
            response["content"]["text/plain"]["schema"] = json!({"type": "string"});
        }
        let (name, description) = match status {
            307 => ("Location", "The URL at the leader, without a scheme."),
            401 => ("WWW-Authenticate", "The challenge for Basic authentication."),
            429 | 503 | 507 => ("Retry-After", "Seconds to wait before a retry."),
            504 => ("Holdfast-Operation-Id", "The operation to look up, if it has an id."),
            _ => continue,
        };
        response["headers"][name] = header(description);
    }
    responses
}

fn header(description: &str) -> Value {
    json!({"description": description, "schema": {"type": "string"}})
}

fn reference(name: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{name}")})
}

fn choice(values: &[&str]) -> Value {
    json!({"type": "string", "enum": values})
}

/// An operation, and the schemas that it refers to.
pub(super) struct Endpoint {
    pub(super) method: &'static str,
    pub(super) path: &'static str,
    pub(super) operation: Value,
    pub(super) schemas: Vec<(String, RefOr<Schema>)>,
}

impl Endpoint {
    /// Starts an operation. `id` becomes the name of the function in generated clients.
    pub(super) fn new(method: &'static str, path: &'static str, id: &str, summary: &str) -> Self {
        let operation = json!({"operationId": id, "summary": summary, "parameters": []});
        let mut endpoint = Self { method, path, operation, schemas: Vec::new() };
        endpoint.register::<ErrorBody>();
        let format = json!({"type": "string", "examples": ["json"]});
        endpoint
            .parameter("header", "Holdfast-Errors", format, "`json` selects JSON errors over text.")
            .errors(&[400, 401, 403, 503])
    }

    fn register<T: ToSchema>(&mut self) -> Value {
        self.schemas.push((T::name().into_owned(), T::schema()));
        T::schemas(&mut self.schemas);
        reference(&T::name())
    }

    /// Marks a route that never needs credentials.
    pub(super) fn open(mut self) -> Self {
        self.operation["security"] = json!([]);
        self
    }

    pub(super) fn describe(mut self, description: &str) -> Self {
        self.operation["description"] = json!(description);
        self
    }

    pub(super) fn errors(mut self, statuses: &[u16]) -> Self {
        for (status, name, _) in ERRORS.iter().filter(|(status, ..)| statuses.contains(status)) {
            *self.response(*status) = json!({"$ref": format!("#/components/responses/{name}")});
        }
        self
    }

    fn parameter(self, location: &str, name: &str, schema: Value, text: &str) -> Self {
        self.push(json!({"in": location, "name": name, "schema": schema, "description": text}))
    }

    fn push(mut self, parameter: Value) -> Self {
        let parameters = self.operation["parameters"].as_array_mut();
        parameters.expect("`new` creates the list").push(parameter);
        self
    }

    /// Adds an optional query parameter.
    pub(super) fn query<T: PartialSchema>(self, name: &str, text: &str) -> Self {
        self.parameter("query", name, json!(T::schema()), text)
    }

    /// Adds a required parameter in the `query`, a `header` or the `path`.
    pub(super) fn requires<T: PartialSchema>(self, location: &str, name: &str, text: &str) -> Self {
        self.push(json!({
            "in": location, "name": name, "schema": T::schema(), "description": text,
            "required": true,
        }))
    }

    /// Declares the type of the parameter in the path.
    pub(super) fn id<T: PartialSchema>(self) -> Self {
        let name = self.path.split(['{', '}']).nth(1).expect("the path has a parameter");
        self.requires::<T>("path", name, "The full id or name.").errors(&[404])
    }

    /// Marks a read that the leader serves, unless it may be stale.
    pub(super) fn consistent(self) -> Self {
        let text = "With `stale`, any master responds from its local state.";
        self.parameter("query", "consistency", choice(&["linearizable", "stale"]), text)
            .errors(&[307])
    }

    /// Marks a read of the replicated state.
    pub(super) fn reads_state(self) -> Self {
        self.consistent()
            .header(200, "Holdfast-Applied-Index", "The last log entry in a stale read.")
            .header(200, "Holdfast-Age-Ms", "The time since a stale read was known to be current.")
    }

    /// Marks a list with pages and these filters.
    pub(super) fn paged(self, filters: &[&str]) -> Self {
        let filtered = filters.iter().fold(self, |endpoint, name| match *name {
            LABEL => endpoint.query::<String>(name, "Required labels, such as `env=prod,team`."),
            GONE => endpoint.query::<bool>(name, "Lists the agents that were marked gone instead."),
            _ if BOOLEAN.contains(name) => endpoint.query::<bool>(name, "Filters by this field."),
            _ => endpoint.query::<String>(name, "Filters by this field. Empty matches null."),
        });
        let positive = json!({"type": "integer", "minimum": 1});
        filtered
            .parameter("query", "limit", positive, "The page size. By default there is one page.")
            .query::<String>("after", "The cursor from the previous page's `Link` header.")
            .header(200, "Link", "The URL of the next page, if there is one (RFC 8288).")
            .reads_state()
    }

    /// Marks a call that changes the state.
    pub(super) fn mutating(self) -> Self {
        let key = json!({"type": "string", "minLength": 1, "maxLength": 128});
        self.parameter("header", "Idempotency-Key", key, "Executes the call at most once.")
            .query::<bool>("dry_run", "Authorizes and checks the call without executing it.")
            .errors(&[307, 409, 413, 422, 429, 504, 507])
    }

    /// Marks a call on one agent.
    pub(super) fn versioned(self) -> Self {
        let version = json!({"type": "string", "pattern": r#"^(\*|[0-9]+|"[0-9]+")$"#});
        let text = "The `resource_version` that the agent must have.";
        self.parameter("header", "If-Match", version, text).errors(&[412])
    }

    /// Marks a call that can wait for its agents.
    pub(super) fn waits(self) -> Self {
        let text = "With `checkpointed`, responds once the change is on the agents' disks.";
        let duration = json!({"type": "string", "default": "5s"});
        self.parameter("query", "wait", choice(&["committed", "checkpointed"]), text).parameter(
            "query",
            "timeout",
            duration,
            "The longest wait, up to `300s`.",
        )
    }

    pub(super) fn body<T: ToSchema>(mut self) -> Self {
        let schema = self.register::<T>();
        self.operation["requestBody"] =
            json!({"required": true, "content": {JSON: {"schema": schema}}});
        self.errors(&[415])
    }

    /// Allows an empty body in place of `{}`.
    pub(super) fn or_no_body(mut self) -> Self {
        self.operation["requestBody"]["required"] = json!(false);
        self
    }

    /// Allows `null` as the body.
    pub(super) fn or_null(mut self) -> Self {
        let schema = &mut self.operation["requestBody"]["content"][JSON]["schema"];
        add_alternative(schema, json!({"type": "null"}));
        self
    }

    /// Adds a response. Several with the same status are alternatives.
    pub(super) fn returns<T: ToSchema>(mut self, status: u16, text: &str) -> Self {
        let schema = self.register::<T>();
        self.content(status, JSON, schema, text)
    }

    pub(super) fn returns_list<T: ToSchema>(mut self, text: &str) -> Self {
        let schema = json!({"type": "array", "items": self.register::<T>()});
        self.content(200, JSON, schema, text)
    }

    pub(super) fn content(mut self, status: u16, media: &str, schema: Value, text: &str) -> Self {
        add_alternative(&mut self.response(status)["content"][media]["schema"], schema);
        self.status(status, text)
    }

    /// Adds a response without a body, or extends the description of an existing one.
    pub(super) fn status(mut self, status: u16, text: &str) -> Self {
        let description = &mut self.response(status)["description"];
        *description = json!(format!("{} {text}", description.as_str().unwrap_or_default()).trim());
        self
    }

    pub(super) fn header(mut self, status: u16, name: &str, text: &str) -> Self {
        self.response(status)["headers"][name] = header(text);
        self
    }

    fn response(&mut self, status: u16) -> &mut Value {
        &mut self.operation["responses"][status.to_string()]
    }
}

fn add_alternative(schema: &mut Value, other: Value) {
    if let Some(Value::Array(alternatives)) = schema.get_mut("anyOf") {
        alternatives.push(other);
    } else if schema.is_null() {
        *schema = other;
    } else {
        *schema = json!({"anyOf": [schema.take(), other]});
    }
}
