//! The routes that Mesos does not have. Each is declared once, which yields a variant of [`Route`]
//! for the master to handle, a function that prepares a typed request, and an OpenAPI operation.
//!
//! - `table.rs`: the declarations
//! - `endpoint.rs`: a prepared request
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
        ) $(with $flag:literal)? -> $response:ident $(<$item:ident>)? $(| $preview:ident)?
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
                    $(.flag($flag, true))?
            }
        )+)+
    };
}

mod endpoint;
pub mod filters;
mod table;

pub use self::endpoint::{Endpoint, encode, mesos_call, query};
pub use self::table::*;
