//! `/tasks`: the tasks of all frameworks, including completed ones, with pagination.

use std::collections::BTreeMap;

use axum::response::Response;
use proto::convert::render::unversioned::append_tasks;
use resources::types::time::Timestamp;

use crate::api::render::read_context::ReadContext;
use crate::api::render::respond::streamed;
use crate::api::render::v1_messages::tasks::view;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::state::frameworks::tasks::Task;

/// The default page size.
const LIMIT_DEFAULT: usize = 100;

pub(crate) fn tasks(context: &ReadContext<'_>, request: &ApiRequest) -> Result<Response, ApiError> {
    let page = Page::of(request.query()?);
    let tasks = page.select(all(context));
    let mut printed = br#"{"tasks":["#.to_vec();
    append_tasks(&mut tasks.into_iter().map(view), &mut printed);
    streamed(request, |body| {
        body.text(printed);
        body.text("]}");
    })
}

/// Returns every known task that the caller may view.
fn all<'a>(context: &ReadContext<'a>) -> impl Iterator<Item = &'a Task> {
    let frameworks = context.frameworks().chain(context.completed_frameworks());
    frameworks.flat_map(move |framework| {
        context.known_tasks(framework).chain(context.completed_tasks(framework))
    })
}

/// The query parameters of `/tasks`.
#[derive(Debug, PartialEq, Eq)]
struct Page {
    framework_id: Option<String>,
    task_id: Option<String>,
    limit: usize,
    offset: usize,
    order: Order,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Order {
    OldestFirst,
    NewestFirst,
}

impl Page {
    /// Parses the query. As in Mesos, an unparsable number is ignored and a negative limit means no
    /// limit.
    fn of(query: &BTreeMap<String, String>) -> Self {
        let number = |key: &str| query.get(key).and_then(|text| text.parse::<i64>().ok());
        let limit = number("limit").map(|limit| usize::try_from(limit).unwrap_or(usize::MAX));
        let offset = number("offset").map(|offset| usize::try_from(offset).unwrap_or(usize::MAX));
        Self {
            framework_id: query.get("framework_id").cloned(),
            task_id: query.get("task_id").cloned(),
            limit: limit.unwrap_or(LIMIT_DEFAULT),
            offset: offset.unwrap_or_default(),
            order: match query.get("order").map(String::as_str) {
                Some("asc") => Order::OldestFirst,
                _ => Order::NewestFirst,
            },
        }
    }

    fn select<'a>(&self, tasks: impl Iterator<Item = &'a Task>) -> Vec<&'a Task> {
        let is_wanted =
            |wanted: &Option<String>, id: &str| wanted.as_ref().is_none_or(|wanted| wanted == id);
        let mut tasks: Vec<&Task> = tasks
            .filter(|task| is_wanted(&self.framework_id, task.framework_id.as_str()))
            .filter(|task| is_wanted(&self.task_id, task.task_id.as_str()))
            .collect();
        tasks.sort_by(|left, right| sort_key(left).cmp(&sort_key(right)));
        if self.order == Order::NewestFirst {
            tasks.reverse();
        }
        tasks.into_iter().skip(self.offset).take(self.limit).collect()
    }
}

/// Returns a task's sort key. Mesos sorts by the time of the first status, with tasks that have
/// none first. Only the latest status is stored here, so the launch time is used instead.
fn sort_key(task: &Task) -> (bool, Timestamp, &str, &str) {
    let has_status = task.status().is_some();
    (has_status, task.launched_at, task.framework_id.as_str(), task.task_id.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(query: &[(&str, &str)]) -> Page {
        let pairs = query.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        Page::of(&pairs.collect())
    }

    #[test]
    fn pages() {
        let page_of =
            |limit, offset, order| Page { framework_id: None, task_id: None, limit, offset, order };
        assert_eq!(page(&[]), page_of(100, 0, Order::NewestFirst));
        let all = page(&[("limit", "-1"), ("order", "asc")]);
        assert_eq!(all, page_of(usize::MAX, 0, Order::OldestFirst));
        let odd = page(&[("limit", "x"), ("offset", "3"), ("order", "up")]);
        assert_eq!(odd, page_of(100, 3, Order::NewestFirst));
        assert_eq!(page(&[("task_id", "t")]).task_id.as_deref(), Some("t"));
    }
}
