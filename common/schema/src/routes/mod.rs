//! The routes that Mesos does not have. Each is declared once, which yields a variant of [`Route`]
//! for the master to handle, a function that prepares a typed request, and an OpenAPI operation.
//!
//! - `table.rs`: the declarations
//! - `endpoint.rs`: a prepared request
//! - `basic.rs`: the bodies of release 0.2.0, for the client crate
//! - `filters.rs`: the fields that lists can be filtered by

/// The authentication flag of the masters that protects a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Realm {
    /// The route never needs credentials.
    Open,
    /// `--authenticate-http-readonly`.
    ReadOnly,
    /// `--authenticate-http-readwrite`.
    ReadWrite,
    /// Either of these two flags, for a response that has data of both realms.
    Either,
    /// `--authenticate-http-frameworks`.
    Scheduler,
}

/// The masters that serve a route. The others redirect to the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServedBy {
    /// Every master.
    AnyMaster,
    /// The leader, or every master with `consistency=stale`.
    LeaderOrStale,
    /// Only the leader.
    Leader,
}

/// The properties of a route.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Declaration {
    /// The HTTP method. A GET route also accepts HEAD.
    pub method: &'static str,
    /// The path, with at most one segment in braces.
    pub path: &'static str,
    /// The authentication realm.
    pub realm: Realm,
    /// The masters that serve it.
    pub served_by: ServedBy,
    /// The purpose, in one line.
    pub summary: &'static str,
}

/// The response type of a route whose body is absent or has no schema.
#[derive(Debug)]
pub enum Raw {}

/// Returns the function that adds a body's type to an OpenAPI operation.
macro_rules! schema_of {
    (Raw) => {
        |_| serde_json::Value::Null
    };
    (Vec<$item:ident>) => {
        Builder::list::<$item>
    };
    (Option<$item:ident>) => {
        Builder::nullable::<$item>
    };
    ($name:ident) => {
        Builder::register::<$name>
    };
}

/// Expands the declarations. `table.rs` describes their syntax.
macro_rules! routes {
    ($($tag:literal {$(
        #[doc = $summary:literal]
        $route:ident: $method:ident $path:literal, $realm:ident, $served_by:ident,
        $name:ident(
            $(id: &$text:ident)? $(id: $id:ident)? $(,)? $(body: $body:ident $(<$inner:ident>)?)?
        ) -> $response:ident $(<$item:ident>)? $(| $preview:ident)?
            $(.$option:ident $(::<$type:ty>)? ($($argument:expr),*))*;
    )+})+) => {
        /// One method of one path. New versions add variants. The enum is exhaustive only so that
        /// the master fails to compile without a handler.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Route { $($(#[doc = $summary] $route,)+)+ }

        impl Route {
            /// All routes, in the order of their declarations.
            pub const ALL: &[Self] = &[$($(Self::$route,)+)+];

            /// Returns the route's properties.
            #[must_use]
            pub const fn declaration(self) -> Declaration {
                match self {$($(Self::$route => Declaration {
                    method: stringify!($method),
                    path: $path,
                    realm: Realm::$realm,
                    served_by: ServedBy::$served_by,
                    summary: $summary.trim_ascii(),
                },)+)+}
            }

            pub(crate) fn operation(self) -> Builder {
                match self {$($(Self::$route => Builder::new(self, $tag, stringify!($name))
                    $(.id::<<$text as ToOwned>::Owned>())? $(.id::<$id>())?
                    $(.body(schema_of!($body $(<$inner>)?)))?
                    .returns(schema_of!($response $(<$item>)?), "The result.")
                    $(.$option $(::<$type>)? ($($argument),*))*
                    $(.mutating::<$preview>())?,
                )+)+}
            }
        }

        $($(
            #[doc = $summary]
            pub fn $name(
                $(id: &$text,)? $(id: $id,)? $(body: &$body $(<$inner>)?)?
            ) -> Endpoint<$response $(<$item>)? $(, $preview)?> {
                Endpoint::new(Route::$route)
                    $(.id::<&$text>(&id))? $(.id::<$id>(&id))?
                    $(.json::<$body $(<$inner>)?>(body))?
            }
        )+)+
    };
}

pub mod basic;
mod endpoint;
pub mod filters;
mod table;

pub use self::endpoint::{Endpoint, encode, mesos_call, query};
pub use self::table::*;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// `HOLDFAST_RECORD=1` rewrites the table.
    #[test]
    fn the_manual_lists_all_routes() {
        let mut rows = BTreeMap::<String, Vec<String>>::new();
        for route in Route::ALL {
            let Declaration { method, path, realm, served_by, .. } = route.declaration();
            let operation = route.operation().operation;
            let topic = operation["tags"][0].as_str().unwrap();
            let masters = if served_by == ServedBy::AnyMaster { "any" } else { "leader" };
            let row = format!("| {topic} | {realm:?} | {masters} |").to_lowercase();
            rows.entry(row).or_default().push(format!("`{method} {path}`"));
        }
        let rows: Vec<_> =
            rows.iter().map(|(row, it)| format!("{row} {} |", it.join(", "))).collect();
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/http-api.md");
        let page = std::fs::read_to_string(file).unwrap();
        let (_, rest) = page.split_once("| Routes |\n|---|---|---|---|\n").unwrap();
        let (listed, declared) = (rest.split_once("\n\n").unwrap().0, rows.join("\n"));
        if std::env::var_os("HOLDFAST_RECORD").is_some() {
            std::fs::write(file, page.replacen(listed, &declared, 1)).unwrap();
        } else {
            assert_eq!(listed, declared, "run this test with HOLDFAST_RECORD=1");
        }
    }
}
