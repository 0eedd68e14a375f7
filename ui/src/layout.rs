//! The frame of every page: navigation, notices about the cluster, and the security headers.

use askama::Template;
use axum::response::{Html, IntoResponse as _, Response};
use http::header::{self, CONTENT_SECURITY_POLICY};
use http::{HeaderValue, StatusCode};
use schema::routes;

use crate::api::Error;
use crate::context::Context;
use crate::view::format::{self, Text as _};
use crate::view::{Body, Link, Notice, Page, Reply};
use crate::{actions, url};

/// Ends with `connect-src`, to which a page adds the other masters.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'; \
                      connect-src 'self'";

const NAVIGATION: [(&str, &[&str]); 4] = [
    ("Resources", &["Overview", "Volumes", "Reservations", "Roles"]),
    ("Cluster", &["Agents", "Masters"]),
    ("Workloads", &["Frameworks", "Tasks", "Services"]),
    ("History", &["Operations", "Audit"]),
];

#[derive(Template)]
#[template(path = "page.html")]
struct Layout {
    page: Page,
    navigation: Vec<(&'static str, Vec<Link>)>,
    notices: Vec<Notice>,
    principal: String,
    is_stale: bool,
    master: String,
    leader: String,
    term: String,
    /// The origins of the other masters, separated by spaces.
    peers: String,
}

/// Adds the headers of every response.
pub(crate) fn secure(mut response: Response) -> Response {
    for (name, value) in [
        (CONTENT_SECURITY_POLICY, POLICY),
        (header::X_FRAME_OPTIONS, "DENY"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        // With `no-referrer`, forms would be sent with `Origin: null` and refused.
        (header::REFERRER_POLICY, "same-origin"),
        (header::CACHE_CONTROL, "no-store"),
    ] {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

pub(crate) async fn respond(context: &Context, reply: Result<Reply, Error>) -> Response {
    let (mut page, challenge) = match reply {
        Ok(Reply::Raw(response)) => return response,
        Ok(Reply::Page(page)) => (page, None),
        Err(error) => (error_page(&error), error.challenge),
    };
    let mut notices = Vec::from_iter(leadership(context).await);
    notices.extend(actions::outcome(context).await);
    context.translate(notices.iter_mut().flat_map(Notice::messages));
    context.translate(page.sections.iter_mut().flat_map(|it| it.body.messages()));
    let server = context.server.as_ref();
    let others = server.iter().flat_map(|own| own.members.iter().filter(|it| it.id != own.id));
    let others = others.filter_map(|it| it.advertise.as_ref()).filter(|it| url::is_address(it));
    let peers: Vec<_> = others.map(|it| format!("{}://{it}", context.api.scheme())).collect();
    let policy = peers.iter().fold(POLICY.to_owned(), |all, peer| format!("{all} {peer}/health"));
    let has_form = page.sections.iter().any(|it| matches!(it.body, Body::Form(_)));
    let current = page.crumbs.first().map_or(&context.path, |crumb| &crumb.href);
    let may_audit = challenge.is_some() || context.may("access_mesos_logs", "").await;
    let layout = Layout {
        navigation: navigation(current, may_audit),
        page,
        notices,
        principal: context.api.principal().filter(|_| challenge.is_none()).unwrap_or_default(),
        is_stale: context.api.is_stale(),
        master: server.map(|it| it.id).text(),
        leader: server.and_then(|it| it.leader.as_ref()).map(|it| it.id).text(),
        term: server.map(|it| it.term).text(),
        peers: peers.join(" "),
    };
    let challenge = challenge.map(|value| [(header::WWW_AUTHENTICATE, value)]);
    let policy = [(CONTENT_SECURITY_POLICY, policy)];
    match layout.render() {
        Ok(html) => {
            // A form must send back its values unchanged, so it escapes only what it displays.
            let html = if has_form { html } else { format::escape_direction(&html) };
            (layout.page.status, policy, challenge, Html(html)).into_response()
        }
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

fn error_page(error: &Error) -> Page {
    let title = match error.status.as_u16() {
        400 => "Invalid request",
        401 => "Sign in to continue",
        403 => "Not authorized",
        404 => "Not found",
        _ => "This page is unavailable",
    };
    Page { status: error.status, ..Page::new(title) }.section("", Body::error(error))
}

fn navigation(path: &str, may_audit: bool) -> Vec<(&'static str, Vec<Link>)> {
    let current = path.split('/').nth(2).unwrap_or_default();
    let link = |title: &&str| {
        let name = if *title == "Overview" { String::new() } else { title.to_lowercase() };
        Link::new(title, format!("/ui/{name}")).current(name == current)
    };
    let is_open = |title: &&&str| may_audit || **title != "Audit";
    let links = |titles: &[&str]| titles.iter().filter(is_open).map(link).collect();
    NAVIGATION.iter().map(|(group, titles)| (*group, links(titles))).collect()
}

/// Describes a missing quorum, or what has changed since the viewer opened the page.
async fn leadership(context: &Context) -> Option<Notice> {
    let server = context.server.as_ref()?;
    let (master, term) = (server.id, server.term);
    let leader = server.leader.as_ref().map(|it| it.id).text();
    if context.api.is_stale() {
        let title = if leader.is_empty() { "No quorum" } else { "The leader is unavailable" };
        return Some(Notice::new("warn", title).line(format!(
            "This data is stale: it is the state of master {master} at log entry {}. Actions are \
             disabled until a leader with a majority of the masters answers.",
            server.applied
        )));
    }
    let moved = context.notices.get("lost_master").parse::<u64>().ok().map(|lost| {
        format!("Master {lost} stopped answering, so this page now comes from master {master}.")
    });
    let mut notice = Notice::new("info", "Reconnected");
    if context.notices.get("since_term").parse().is_ok_and(|since: u64| since < term) {
        let elections = context.api.get(routes::list_elections()).await.unwrap_or_default();
        let gap = elections.first().and_then(|it| it.gap_seconds).map(format::duration);
        let gap = gap.map(|gap| format!(", after {gap} without a leader")).unwrap_or_default();
        notice = Notice::new("info", "The leader changed")
            .line(format!("Master {leader} was elected in term {term}{gap}."));
    }
    notice.lines.extend(moved);
    (!notice.lines.is_empty()).then(|| notice.link("Dismiss", context.link(&[])))
}
