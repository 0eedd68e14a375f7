//! The web UI. It renders pages on the server from responses of the public HTTP API, which it calls
//! with the viewer's credentials. It has no other access to a master and keeps no sessions.
//!
//! - `url.rs`: query parameters and links
//! - `api.rs`: calls to this master, the leader and agents
//! - `view/`: the parts of a page, and their formatting
//! - `context.rs`: one request with the status of its master
//! - `actions/`: forms, dry runs and their execution
//! - `pages/`: the content of each URL
//! - `layout.rs`: the frame of every page, and the security headers
//!
//! Only the auto-escaping templates in `templates/` produce HTML.

mod actions;
mod api;
mod context;
mod layout;
mod pages;
mod url;
mod view;

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::response::{IntoResponse as _, Redirect, Response};
use futures::future::BoxFuture;
use http::header::{ALLOW, AUTHORIZATION, CONTENT_TYPE};
use http::{Method, StatusCode};

pub use self::api::LocalApi;
use self::api::{Api, Error, Network};
use self::context::Context;
use self::url::Params;
use self::view::Reply;

/// Each link on a page can repeat the query, so it needs a lower limit than the API's.
const QUERY_BYTES_MAX: usize = 8 << 10;
const FORM_BYTES_MAX: usize = 1 << 20;
const FORM_TIMEOUT: Duration = Duration::from_secs(30);

/// Serves `/` and `/ui/`. The server must have refused cross-site requests before.
pub type Handler = Arc<dyn Fn(Request, LocalApi) -> BoxFuture<'static, Response> + Send + Sync>;

/// The functions that the UI shares with the command line.
#[derive(Clone, Copy)]
pub struct Shared {
    /// Rewrites Mesos' notation of resources in a message.
    pub translate: fn(&str) -> String,
}

/// Builds the UI. With `tls`, it reaches other masters and agents over HTTPS.
#[must_use]
pub fn handler(tls: Option<tls::Tls>, shared: Shared) -> Handler {
    let network = Arc::new(Network { tls, cached: None.into() });
    Arc::new(move |request, local| {
        let authorization = request.headers().get(AUTHORIZATION).map(http::HeaderValue::as_bytes);
        let authorization = authorization.map(|it| String::from_utf8_lossy(it).into_owned());
        let network = Arc::clone(&network);
        let api = Api { local, network, authorization, is_stale: false.into() };
        Box::pin(async move { layout::secure(serve(api, shared, request).await) })
    })
}

async fn serve(api: Api, shared: Shared, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let path = head.uri.path();
    let is_post = head.method == Method::POST && path.starts_with("/ui/actions/");
    if !is_post && !matches!(head.method, Method::GET | Method::HEAD) {
        return (StatusCode::METHOD_NOT_ALLOWED, [(ALLOW, "GET, HEAD")]).into_response();
    }
    if head.uri.query().is_some_and(|query| query.len() > QUERY_BYTES_MAX) {
        return (StatusCode::URI_TOO_LONG, "The query is longer than 8 KiB").into_response();
    }
    if let Some(response) = fixed(path) {
        return response;
    }
    let mut context = Context::new(api, shared, &head.uri);
    let reply = Box::pin(route(&mut context, is_post.then_some(body))).await;
    layout::respond(&context, reply).await
}

/// Serves the paths that need no credentials.
fn fixed(path: &str) -> Option<Response> {
    let (media, text) = match path {
        "/" | "/ui" => return Some(Redirect::temporary("/ui/").into_response()),
        "/ui/assets/style.css" => ("text/css", include_str!("../assets/style.css")),
        "/ui/assets/live.js" => ("text/javascript", include_str!("../assets/live.js")),
        "/ui/assets/editor.js" => ("text/javascript", include_str!("../assets/editor.js")),
        "/ui/assets/icon.svg" => ("image/svg+xml", include_str!("../assets/icon.svg")),
        _ => return None,
    };
    Some(([(CONTENT_TYPE, format!("{media}; charset=utf-8"))], text).into_response())
}

async fn route(context: &mut Context, form: Option<Body>) -> Result<Reply, Error> {
    context.server = Some(context.api.status().await?);
    let is_post = form.is_some();
    if let Some(form) = form {
        let read = tokio::time::timeout(FORM_TIMEOUT, to_bytes(form, FORM_BYTES_MAX)).await;
        let Ok(Ok(bytes)) = read else {
            return Err(Error::invalid("The form is incomplete, or larger than 1 MiB."));
        };
        context.params.0.extend(Params::parse(&bytes).0);
    }
    let segments = url::segments(&context.path);
    let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
    match segments[..] {
        // An HTTP client would resolve these in the path of a call.
        _ if segments.iter().any(|it| matches!(*it, "." | "..")) => {
            Err(Error::missing("page", &context.path))
        }
        ["actions", name] => actions::serve(context, name, is_post).await,
        _ => pages::serve(context, &segments).await,
    }
}
