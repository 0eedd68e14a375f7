//! Describes one method of one route as an OpenAPI operation.

use serde_json::{Value, json};
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

use crate::filters::{BOOLEAN, DRILL, GONE, LABEL, ONLY_COPY};
use crate::inventory::VolumeAccess;
use crate::outcome::ErrorBody;
use crate::routes::{Declaration, Realm, Route, ServedBy};

pub(super) const JSON: &str = "application/json";

/// The status, component name and meaning of each error response.
const ERRORS: [(u16, &str, &str); 17] = [
    (307, "NotLeader", "This master is not the leader. Nothing was changed."),
    (400, "BadRequest", "The request is malformed or invalid."),
    (401, "Unauthenticated", "The credentials are missing or wrong."),
    (403, "Forbidden", "The caller lacks a permission."),
    (404, "NotFound", "The object does not exist, or the caller may not view it."),
    (406, "NotAcceptable", "`Accept` allows no supported media type."),
    (409, "Conflict", "The call conflicts with the state of the cluster."),
    (410, "CursorExpired", "The cursor is too old, or from before a restore."),
    (412, "VersionMismatch", "A precondition in the headers does not hold."),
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

pub(super) fn reference(name: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{name}")})
}

fn choice(values: &[&str]) -> Value {
    json!({"type": "string", "enum": values})
}

/// An operation, and the schemas that it refers to.
pub(crate) struct Builder {
    path: &'static str,
    pub(crate) operation: Value,
    pub(super) schemas: Vec<(String, RefOr<Schema>)>,
    /// The distinct schemas of a successful response. The document merges them.
    pub(super) results: Vec<Value>,
}

/// Registers the types of a body and returns its schema, or null if it has none.
type BodySchema = fn(&mut Builder) -> Value;

impl Builder {
    /// Starts an operation. `id` becomes the name of the function in generated clients.
    pub(crate) fn new(route: Route, tag: &str, id: &str) -> Self {
        let Declaration { path, realm, served_by, summary, .. } = route.declaration();
        let mut operation =
            json!({"operationId": id, "tags": [tag], "summary": summary, "parameters": []});
        operation["x-realm"] = json!(format!("{realm:?}").to_lowercase());
        if realm == Realm::Open {
            operation["security"] = json!([]);
        }
        let mut builder = Self { path, operation, schemas: Vec::new(), results: Vec::new() };
        builder.register::<ErrorBody>();
        let format = json!({"type": "string", "examples": ["json"]});
        let builder = builder
            .parameter("header", "Holdfast-Errors", format, "`json` selects JSON errors over text.")
            .errors(&[400, 401, 403, 503]);
        match served_by {
            ServedBy::AnyMaster => builder,
            ServedBy::LeaderOrStale => builder.errors(&[307]).may_be_stale(),
            ServedBy::Leader => builder.errors(&[307]),
        }
    }

    pub(crate) fn register<T: ToSchema>(&mut self) -> Value {
        self.schemas.push((T::name().into_owned(), T::schema()));
        T::schemas(&mut self.schemas);
        reference(&T::name())
    }

    pub(crate) fn list<T: ToSchema>(&mut self) -> Value {
        json!({"type": "array", "items": self.register::<T>()})
    }

    pub(crate) fn nullable<T: ToSchema>(&mut self) -> Value {
        json!({"anyOf": [self.register::<T>(), {"type": "null"}]})
    }

    pub(crate) fn describe(mut self, description: &str) -> Self {
        self.operation["description"] = json!(description);
        self
    }

    pub(crate) fn errors(mut self, statuses: &[u16]) -> Self {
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
    pub(crate) fn query<T: PartialSchema>(self, name: &str, text: &str) -> Self {
        self.parameter("query", name, json!(T::schema()), text)
    }

    /// Adds a required parameter in the `query`, a `header` or the `path`.
    pub(crate) fn requires<T: PartialSchema>(self, location: &str, name: &str, text: &str) -> Self {
        self.push(json!({
            "in": location, "name": name, "schema": T::schema(), "description": text,
            "required": true,
        }))
    }

    /// Declares the type of the parameter in the path.
    pub(crate) fn id<T: PartialSchema>(self) -> Self {
        let name = self.path.split(['{', '}']).nth(1).expect("the path has a parameter");
        self.requires::<T>("path", name, "The full id or name.").errors(&[404])
    }

    fn may_be_stale(self) -> Self {
        let text = "With `stale`, any master responds from its local state.";
        self.parameter("query", "consistency", choice(&["linearizable", "stale"]), text)
            .header(200, "Holdfast-Applied-Index", "The last log entry in a stale read.")
            .header(200, "Holdfast-Cursor", "The cursor of the events that follow a stale read.")
            .header(200, "Holdfast-Age-Ms", "The time since a stale read was known to be current.")
    }

    /// Marks a list with pages and these filters.
    pub(crate) fn paged(self, filters: &[&str]) -> Self {
        let filtered = filters.iter().fold(self, |endpoint, name| match *name {
            LABEL => endpoint.query::<String>(name, "Required labels, such as `env=prod,team`."),
            GONE => endpoint.query::<bool>(name, "Lists the agents that were marked gone instead."),
            ONLY_COPY => endpoint.query::<bool>(name, "Whether no other agent has a usable copy."),
            DRILL => endpoint.query::<bool>(name, "Whether it changes a canary of a live drill."),
            _ if BOOLEAN.contains(name) => endpoint.query::<bool>(name, "Filters by this field."),
            _ => endpoint.query::<String>(name, "Filters by this field. Empty matches null."),
        });
        let positive = json!({"type": "integer", "minimum": 1});
        filtered
            .parameter("query", "limit", positive, "The page size. By default there is one page.")
            .query::<String>("after", "The cursor from the previous page's `Link` header.")
            .header(200, "Link", "The URL of the next page, if there is one (RFC 8288).")
    }

    /// Marks a call that changes the state, and whose dry run returns `P`.
    pub(crate) fn mutating<P: ToSchema>(self) -> Self {
        let key = json!({"type": "string", "minLength": 1, "maxLength": 128});
        let builder = self
            .parameter("header", "Idempotency-Key", key, "Executes the call at most once.")
            .query::<bool>("dry_run", "Authorizes and checks the call without executing it.")
            .errors(&[409, 413, 422, 429, 504, 507]);
        // No generated type can hold both a list and an object.
        if builder.results.iter().any(|it| it["type"] == "array") {
            let text = format!("With `dry_run`, the body is a `{}` instead of a list.", P::name());
            return builder.describe(&text);
        }
        builder.returns(Self::register::<P>, "With `dry_run`, the predicted outcome.")
    }

    /// Marks a call that responds with 202, because its work continues after the commit.
    pub(crate) fn accepted(mut self) -> Self {
        *self.response(202) = self.response(200).take();
        self
    }

    pub(crate) fn changes_members(self) -> Self {
        self.errors(&[404]).header(200, "Holdfast-Operation-Id", "The id of the change.")
    }

    pub(crate) fn accesses_volume(self) -> Self {
        self.requires::<String>("query", "agent_id", "The volume's agent.")
            .requires::<String>("query", "role", "The volume's role.")
            .requires::<String>("query", "id", "The volume's persistence id.")
            .requires::<VolumeAccess>("query", "access", "The access to grant.")
            .errors(&[404, 409, 504])
    }

    pub(crate) fn sets_acls(self) -> Self {
        self.describe("`null` reverts to the ACLs in each master's flags.")
            .query::<bool>("force", "Accepts ACLs that the caller could not change again.")
            .header(200, "Holdfast-Warning", "Names the services that could no longer restart.")
    }

    /// Marks a call on one agent.
    pub(crate) fn versioned(self) -> Self {
        let version = json!({"type": "string", "pattern": r#"^(\*|[0-9]+|"[0-9]+")$"#});
        let text = "The `resource_version` that the agent must have.";
        self.parameter("header", "If-Match", version, text).errors(&[412])
    }

    pub(crate) fn may_only_create(self) -> Self {
        let text = "With `*`, fails with 412 if any item exists.";
        self.parameter("header", "If-None-Match", json!({"type": "string"}), text).errors(&[412])
    }

    /// Marks a read whose result may lack what is newer than the masters' backup.
    pub(crate) fn marks_restore(self) -> Self {
        self.header(200, "Holdfast-Restore", "`open` while restored masters may lack newer items.")
    }

    /// Marks a call that can wait for its agents.
    pub(crate) fn waits(self) -> Self {
        let text = "With `checkpointed`, responds once the change is on the agents' disks.";
        let duration = json!({"type": "string", "default": "5s"});
        self.parameter("query", "wait", choice(&["committed", "checkpointed"]), text).parameter(
            "query",
            "timeout",
            duration,
            "The longest wait, up to `300s`.",
        )
    }

    pub(crate) fn body(mut self, schema: BodySchema) -> Self {
        let schema = schema(&mut self);
        self.operation["requestBody"] =
            json!({"required": true, "content": {JSON: {"schema": schema}}});
        self.errors(&[415])
    }

    /// Allows an empty body in place of `{}`.
    pub(crate) fn or_no_body(mut self) -> Self {
        self.operation["requestBody"]["required"] = json!(false);
        self
    }

    /// Adds a form of the 200 response.
    pub(crate) fn returns(mut self, schema: BodySchema, text: &str) -> Self {
        let new = schema(&mut self);
        if new.is_null() {
            return self;
        }
        self.response(200)["content"][JSON]["schema"] = new.clone();
        if !self.results.contains(&new) {
            self.results.push(new);
        }
        self.status(200, text)
    }

    /// Describes a stream of JSON lines, which OpenAPI 3.1 can only declare as text.
    pub(crate) fn lines<T: ToSchema>(mut self) -> Self {
        self.register::<T>();
        self.file("application/x-ndjson", &format!("One `{}` on each line.", T::name()))
    }

    /// Describes a `Raw` response.
    pub(crate) fn file(mut self, media: &str, text: &str) -> Self {
        self.response(200)["content"][media]["schema"] = match media {
            JSON => json!({"type": "object"}),
            "text/plain" | "application/x-ndjson" => json!({"type": "string"}),
            _ => json!({"type": "string", "format": "binary"}),
        };
        self.status(200, text)
    }

    /// Adds a response without a body, or extends the description of an existing one.
    pub(crate) fn status(mut self, status: u16, text: &str) -> Self {
        let description = &mut self.response(status)["description"];
        *description = json!(format!("{} {text}", description.as_str().unwrap_or_default()).trim());
        self
    }

    pub(crate) fn header(mut self, status: u16, name: &str, text: &str) -> Self {
        self.response(status)["headers"][name] = header(text);
        self
    }

    fn response(&mut self, status: u16) -> &mut Value {
        &mut self.operation["responses"][status.to_string()]
    }
}
