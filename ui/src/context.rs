//! One request for a page, with the reads that many pages share.

use client::Filters;
use http::Uri;
use schema::routes::{self, Endpoint};
use schema::{Found, Permission, Reservation, Row, Server, Volume};

use crate::Shared;
use crate::api::{Api, Error, STALE};
use crate::url::Params;

/// Parameters that select a notice and are not part of a page's address.
const NOTICE_PARAMS: [&str; 5] = ["done", "operation", "transaction", "since_term", "lost_master"];

pub(crate) struct Context {
    pub(crate) api: Api,
    pub(crate) shared: Shared,
    pub(crate) path: String,
    pub(crate) params: Params,
    pub(crate) notices: Params,
    /// This master's status, unless reading it failed.
    pub(crate) server: Option<Server>,
}

impl Context {
    pub(crate) fn new(api: Api, shared: Shared, uri: &Uri) -> Self {
        let mut params = Params::parse(uri.query().unwrap_or_default().as_bytes());
        let notices = Params(NOTICE_PARAMS.map(|name| (name.to_owned(), params.take(name))).into());
        Self { api, shared, path: uri.path().to_owned(), params, notices, server: None }
    }

    /// Returns the URL of this page with some parameters changed.
    pub(crate) fn link(&self, changes: &[(&str, &str)]) -> String {
        self.params.url(&self.path, changes)
    }

    /// Rewrites the resources and sizes that messages quote in Mesos' notation.
    pub(crate) fn translate<'a>(&self, texts: impl Iterator<Item = &'a mut String>) {
        texts.for_each(|text| *text = (self.shared.translate)(text));
    }

    /// Returns whether the viewer may perform an action of the ACLs, or that is unknown.
    pub(crate) async fn may(&self, action: &str, object: &str) -> bool {
        let asked = [("action", action), ("object", object), STALE];
        let check = self.api.json(filtered(routes::check_permission(), &asked).into());
        !check.await.is_ok_and(|it: Permission| !it.allowed)
    }

    pub(crate) async fn search<T: Row>(&self, pairs: Filters<'_>) -> Result<Found<T>, Error> {
        self.api.get(filtered(routes::search(T::KIND), pairs).returning()).await
    }

    /// Returns the first match of a search. The first pair names it in the error.
    pub(crate) async fn find<T: Row>(&self, pairs: Filters<'_>) -> Result<T, Error> {
        first(self.search(pairs).await?.items, T::KIND.as_str().trim_end_matches('s'), pairs)
    }

    pub(crate) async fn volume(&self, key: Filters<'_>) -> Result<Volume, Error> {
        let route = filtered(routes::list_volumes(), key).query([("limit", "1")]);
        first(self.api.get(route).await?, "volume", key)
    }

    pub(crate) async fn reservation(&self, agent: &str, id: &str) -> Result<Reservation, Error> {
        let key = [("reservation_id", id), ("agent_id", agent), ("limit", "1")];
        first(self.api.get(filtered(routes::list_reservations(), &key)).await?, "reservation", &key)
    }
}

/// Adds the parameters that have a value.
pub(crate) fn filtered<T>(route: Endpoint<T>, pairs: Filters<'_>) -> Endpoint<T> {
    route.query(pairs.iter().copied().filter(|(_, value)| !value.is_empty()))
}

fn first<T>(found: Vec<T>, kind: &str, pairs: Filters<'_>) -> Result<T, Error> {
    // An empty value is left out of the query, which would then match too much.
    let found = found.into_iter().next().filter(|_| pairs.iter().all(|it| !it.1.is_empty()));
    found.ok_or_else(|| Error::missing(kind, pairs[0].1))
}
