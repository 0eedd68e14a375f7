//! A request to a declared route, independent of any HTTP library.

use std::fmt::Display;
use std::marker::PhantomData;

use serde::Serialize;
use serde_json::json;

use super::Route;
use crate::outcome::DryRun;

/// A prepared request. It returns `T`, and its dry run returns `P`.
#[derive(Debug)]
#[must_use]
pub struct Endpoint<T, P = DryRun> {
    /// The route.
    pub route: Route,
    /// The percent-encoded path and query.
    pub path: String,
    /// The body.
    pub body: Option<String>,
    types: PhantomData<fn() -> (T, P)>,
}

impl<T, P> Clone for Endpoint<T, P> {
    fn clone(&self) -> Self {
        Self { path: self.path.clone(), body: self.body.clone(), ..*self }
    }
}

impl<T, P> Endpoint<T, P> {
    pub(crate) fn new(route: Route) -> Self {
        Self { route, path: route.declaration().path.to_owned(), body: None, types: PhantomData }
    }

    pub(crate) fn id<I: Display>(self, id: &I) -> Self {
        let id = encode(&id.to_string());
        let segments = self.path.split('/').map(|it| if it.starts_with('{') { &*id } else { it });
        Self { path: segments.collect::<Vec<_>>().join("/"), ..self }
    }

    pub(crate) fn json<B: Serialize>(self, body: &B) -> Self {
        self.text(json!(body).to_string())
    }

    /// Replaces the body, for example with a service file in YAML.
    pub fn text(self, body: String) -> Self {
        Self { body: Some(body), ..self }
    }

    /// Adds query parameters.
    pub fn query<'a>(self, pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        Self { path: query(&self.path, pairs), ..self }
    }

    /// Adds a boolean query parameter if it is set.
    pub fn flag(self, name: &str, is_set: bool) -> Self {
        self.query(is_set.then_some((name, "true")))
    }

    /// Decodes the result and the dry run as a type that has further keys.
    pub fn extended<U>(self) -> Endpoint<U, U> {
        Endpoint { route: self.route, path: self.path, body: self.body, types: PhantomData }
    }

    /// Changes the response type, for a route whose response depends on the request.
    pub fn returning<U>(self) -> Endpoint<U, P> {
        Endpoint { route: self.route, path: self.path, body: self.body, types: PhantomData }
    }
}

/// Prepares any call of Mesos' operator API.
pub fn mesos_call<T>(body: &impl Serialize) -> Endpoint<T> {
    Endpoint::new(Route::OperatorCall).json(body)
}

/// Appends percent-encoded query parameters to `path`, which may already have a query.
pub fn query<'a>(path: &str, pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    pairs.into_iter().fold(path.to_owned(), |path, (name, value)| {
        let separator = if path.contains('?') { '&' } else { '?' };
        format!("{path}{separator}{}={}", encode(name), encode(value).replace("%2F", "/"))
    })
}

/// Percent-encodes a segment of a path or a part of a query.
#[must_use]
pub fn encode(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>().replace('+', "%20")
}
