//! The page of a task with its log, and its sandbox. The master reads both from the task's agent,
//! so the browser needs no access to agents.

use axum::response::IntoResponse as _;
use client::{Filters, Request};
use futures::StreamExt as _;
use http::StatusCode;
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use schema::mesos::{File, FilePart, Task, Tasks};
use schema::{AgentPresence, TaskRow, routes};
use serde::de::DeserializeOwned;
use serde_json::json;

use super::agents::why_pending;
use super::list::List;
use crate::api::{self, CALL_TIMEOUT, Error};
use crate::context::Context;
use crate::url;
use crate::view::cell::{self, field};
use crate::view::format;
use crate::view::{Body, Button, Link, Page, Reply, Section};

/// The bytes of a log or file on one page. Escaping makes them up to five times as long.
const TEXT_BYTES: usize = 32 << 10;
const LOG_LINES: &str = "500";
/// The lines of each stream that explain a crash.
const LAST_LINES: &str = "5";
/// The bytes of those lines that are read at most.
const LOG_BYTES_MAX: usize = 16 << 20;

/// The deepest directory that can be opened. Each level adds a link with the path so far.
const DEPTH_MAX: usize = 64;

/// Each file with its name and the URL of its page.
static FILES: List<(File, String, String)> = List {
    columns: &[
        ("Name", "name", |(_, name, href)| cell::link(name, href)),
        ("Size", "-size", |(it, ..)| cell::text(format::bytes(it.size))),
        ("Mode", "", |(it, ..)| field(&it.mode).class("mono")),
        ("Owner", "uid", |(it, ..)| field(&it.uid)),
        ("Modified", "-mtime", |(it, ..)| cell::age(it.mtime)),
    ],
    sort: "name",
    empty: ("This directory is empty", "Files appear here as the task writes them."),
    ..List::BLANK
};

/// A task as an entry of `/tasks`, and access to its agent.
struct Sandbox<'a> {
    cx: &'a Context,
    task: Task,
    /// The URL of the task's page.
    href: String,
}

impl<'a> Sandbox<'a> {
    async fn open(cx: &'a Context, framework: &str, id: &str) -> Result<Self, Error> {
        if cx.params.get("path").matches('/').count() > DEPTH_MAX {
            return Err(Error::invalid(format!("The path has more than {DEPTH_MAX} levels.")));
        }
        let path = url::query(Tasks::PATH, &[("framework_id", framework), ("task_id", id)]);
        let task = cx.api.read::<Tasks>(Request::get(&path)).await?.tasks.into_iter().next();
        let task = task.ok_or_else(|| Error::missing("task", id))?.value;
        Ok(Self { cx, task, href: url::page(&["tasks", framework, id]) })
    }

    async fn get(&self, path: &str, pairs: Filters<'_>) -> Result<axum::body::Body, Error> {
        let agent = self.cx.api.get(routes::get_agent(&self.task.slave_id)).await?;
        if agent.presence != AgentPresence::Here {
            let text = "The task's agent is not connected, so its files cannot be read.";
            return Err(Error::new(StatusCode::SERVICE_UNAVAILABLE, text));
        }
        self.cx.api.agent(&agent.address, Request::get(&url::query(path, pairs))).await
    }

    async fn json<T: DeserializeOwned>(&self, path: &str, pairs: Filters<'_>) -> Result<T, Error> {
        api::within(CALL_TIMEOUT, api::json(self.get(path, pairs).await?)).await
    }

    /// Returns the agent's name for the file in the `path` parameter.
    fn path(&self) -> String {
        let task = &self.task;
        let executor = Some(&task.executor_id).filter(|id| !id.is_empty());
        let (framework, executor) = (&task.framework_id, executor.unwrap_or(&task.id));
        let path = self.cx.params.get("path").trim_start_matches('/');
        format!("/framework/{framework}/executor/{executor}/latest/{path}")
    }

    fn link(&self, page: &str, path: &str) -> String {
        url::query(&format!("{}/{page}", self.href), &[("path", path)])
    }

    /// Starts the page of the file or directory in the `path` parameter.
    fn page(&self) -> Page {
        let mut page = Page::detail("Tasks", "Sandbox", "");
        page.crumbs.push(Link::new(&self.task.name, &self.href));
        let mut parent = String::new();
        for name in self.cx.params.get("path").split('/').filter(|name| !name.is_empty()) {
            page.crumbs.push(Link::new(&page.title, self.link("files", &parent)));
            (page.title, parent) = (name.to_owned(), format!("{parent}/{name}"));
        }
        page
    }

    async fn log(&self, stream: &str, lines: &str) -> Result<String, Error> {
        let pairs = [&self.task.log_query()[..], &[("stream", stream), ("tail", lines)]].concat();
        let mut chunks = self.get(Task::LOG_PATH, &pairs).await?.into_data_stream();
        let (mut tail, mut read) = (Vec::new(), 0);
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(api::unreadable)?;
            read += chunk.len();
            if read > LOG_BYTES_MAX {
                return Err(Error::invalid(
                    "The last lines exceed 16 MiB. Open the sandbox files.",
                ));
            }
            tail.extend_from_slice(&chunk);
            tail.drain(..tail.len().saturating_sub(TEXT_BYTES));
        }
        Ok(format::without_controls(&String::from_utf8_lossy(&tail)))
    }
}

/// Returns the end of a task's standard output, and then that of its standard error.
pub(super) async fn last_lines(cx: &Context, framework: &str, id: &str) -> Result<String, Error> {
    let sandbox = Sandbox::open(cx, framework, id).await?;
    let read = |stream| api::within(CALL_TIMEOUT, sandbox.log(stream, LAST_LINES));
    let (output, errors) = futures::try_join!(read("stdout"), read("stderr"))?;
    Ok(output.lines().chain(errors.lines()).collect::<Vec<_>>().join("\n"))
}

fn button(text: &str, href: String) -> Button {
    Button { link: Link::new(text, href), class: "", is_post: false, obstacle: "" }
}

pub(super) async fn detail(cx: &Context, framework: &str, id: &str) -> Result<Page, Error> {
    let key = [("id", id), ("framework_id", framework), ("sort", "-launched_at")];
    let (task, sandbox) =
        futures::try_join!(cx.find::<TaskRow>(&key), Sandbox::open(cx, framework, id))?;
    let mut page = Page::detail("Tasks", &task.name, &task.state);
    page.buttons.push(button("Sandbox files", sandbox.link("files", "")));
    if matches!(task.state.as_str(), "TASK_STAGING" | "TASK_STARTING") {
        page.sections.push(why_pending(cx, &task.agent_id).await?);
    }
    let stream = Some(cx.params.get("stream")).filter(|it| !it.is_empty()).unwrap_or("stdout");
    let log = api::within(CALL_TIMEOUT, sandbox.log(stream, LOG_LINES)).await;
    let mut log = Section::new("Log", log.map_or_else(|error| Body::error(&error), Body::Log));
    for name in ["stdout", "stderr"] {
        log.links.push(Link::new(name, cx.link(&[("stream", name)])).current(name == stream));
    }
    let healthy = sandbox.task.statuses.first().and_then(|status| status.healthy);
    let facts = vec![
        ("Id", cell::text(id).class("mono")),
        ("Framework", cell::framework(&task.framework_id, &task.framework)),
        ("Agent", cell::agent(&task.agent_id, &task.hostname)),
        ("Role", cell::role(&task.role)),
        ("CPUs", cell::amount("cpus", task.cpus)),
        ("Memory", cell::amount("mem", task.mem)),
        ("Ports", field(&sandbox.task.resources.get("ports").and_then(|it| it.as_str()))),
        ("Volumes", cell::pages(&["volumes", &task.agent_id, &task.role], &task.volumes)),
        ("Launched", cell::time(task.launched_at)),
        ("Passed its last health check", field(&healthy)),
        ("Last status", cell::message(&task.message)),
        ("Labels", cell::labels(&sandbox.task.labels)),
    ];
    Ok(page.section("", Body::facts(facts)).with(log))
}

pub(super) async fn directory(cx: &Context, framework: &str, id: &str) -> Result<Page, Error> {
    let sandbox = Sandbox::open(cx, framework, id).await?;
    let listed: Vec<File> = match sandbox.json(File::PATH, &[("path", &sandbox.path())]).await {
        // The target of a symbolic link may be a file.
        Err(error) if error.status == 400 => return file(cx, framework, id).await,
        listed => listed?,
    };
    let entries = listed.into_iter().map(|it| {
        let name = it.path.rsplit('/').next().unwrap_or_default();
        let page = if it.mode.starts_with('-') { "file" } else { "files" };
        let slash = if it.mode.starts_with('d') { "/" } else { "" };
        let href = sandbox.link(page, &format!("{}/{name}", cx.params.get("path")));
        let name = format!("{name}{slash}");
        (it, name, href)
    });
    let files = FILES.local(
        cx,
        entries.collect(),
        |(it, name, _)| json!({"name": name, "size": it.size, "uid": it.uid, "mtime": it.mtime}),
    );
    Ok(sandbox.page().section("", files?))
}

pub(super) async fn file(cx: &Context, framework: &str, id: &str) -> Result<Page, Error> {
    let sandbox = Sandbox::open(cx, framework, id).await?;
    let (path, step) = (sandbox.path(), TEXT_BYTES as u64);
    let from = Some(cx.params.get("offset")).filter(|it| !it.is_empty()).unwrap_or("0");
    let offset: u64 = from.parse().map_err(|_| Error::invalid("The offset is not a number."))?;
    let size = sandbox.json::<FilePart>(FilePart::PATH, &[("path", &path)]).await?.offset;
    let part = [("offset", from), ("path", &path), ("length", &step.to_string())];
    let part: FilePart = sandbox.json(FilePart::PATH, &part).await?;
    let text = format::without_controls(&format::shorten(&part.data, TEXT_BYTES));
    let end = offset.saturating_add(step).min(size);
    let mut section = Section::new(&format!("Bytes {offset}–{end} of {size}"), Body::Text(text));
    let link = |text, offset: u64| Link::new(text, cx.link(&[("offset", &offset.to_string())]));
    section.links.extend((offset > 0).then(|| link("Previous", offset.saturating_sub(step))));
    if end < size {
        section.links.extend([link("Next", end), link("End", size - step)]);
    }
    let mut page = sandbox.page().with(section);
    page.buttons.push(button("Download", sandbox.link("download", cx.params.get("path"))));
    Ok(page)
}

/// Streams a file. None of the agent's headers is passed on, so a browser never renders it.
pub(super) async fn download(cx: &Context, framework: &str, id: &str) -> Result<Reply, Error> {
    let sandbox = Sandbox::open(cx, framework, id).await?;
    let body = sandbox.get("/files/download", &[("path", &sandbox.path())]).await?;
    let name = url::join("", &[cx.params.get("path").rsplit('/').next().unwrap_or_default()]);
    let headers = [
        (CONTENT_TYPE, "application/octet-stream".to_owned()),
        (CONTENT_DISPOSITION, format!("attachment; filename*=UTF-8''{}", &name[1..])),
    ];
    Ok(Reply::Raw((headers, body).into_response()))
}
