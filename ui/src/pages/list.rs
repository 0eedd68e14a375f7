//! Tables with search, sorting and paging. All three are in the URL: `q`, `sort` and `page`. Any
//! other parameter filters by the field of that name.

use client::Filters;
use http::StatusCode;
use schema::filters::DRILL;
use schema::{Found, Row, SearchKind};
use serde_json::Value;

use crate::actions::Action;
use crate::api::Error;
use crate::context::Context;
use crate::url;
use crate::view::cell::Cell;
use crate::view::format;
use crate::view::{Body, Link, Page, Search, Section, Table};

const PAGE_ROWS: usize = 50;
/// The rows of a table within another page.
const RELATED_ROWS: usize = 8;
/// The changes that lead back to the first page. `from` is the cursor of the audit log.
const FIRST_PAGE: [(&str, &str); 2] = [("page", ""), ("from", "")];

/// A heading, the `sort` value of a first click on it (or empty), and the cell of an item.
pub(super) type Column<T> = (&'static str, &'static str, fn(&T) -> Cell);

pub(super) struct List<T: 'static> {
    /// In lowercase, also the path of the page.
    pub(super) title: &'static str,
    pub(super) about: &'static str,
    pub(super) columns: &'static [Column<T>],
    pub(super) sort: &'static str,
    /// Shortcuts for filters: label, field and value.
    pub(super) filters: &'static [(&'static str, &'static str, &'static str)],
    pub(super) empty: (&'static str, &'static str),
    pub(super) action: Option<Action>,
}

impl<T: Row> List<T> {
    pub(super) async fn page(&self, cx: &Context) -> Result<Page, Error> {
        let found = self.fetch(cx).await?;
        let mut page = self.heading().section("", self.paged(cx, &found)?);
        if let Some(action) = self.action {
            let given = [("agent", cx.params.get("agent_id")), ("role", cx.params.get("role"))];
            page.buttons.push(action.button(cx, &given, given[1].1).await);
        }
        Ok(page)
    }

    /// Shows the first matches of a filter within another page, or nothing if there are none.
    pub(super) async fn related(
        &self,
        cx: &Context,
        filters: &[(&str, &str)],
    ) -> Result<Option<Section>, Error> {
        let kind = self.title.to_lowercase();
        let pairs = [&[("sort", self.sort)], filters].concat();
        let found = live_first(cx, &pairs, 0, RELATED_ROWS).await?;
        let section = Section::new(self.title, self.plain(&found.items))
            .view_all(found.total.unwrap_or(0), url::query(&url::page(&[&kind]), filters));
        Ok((found.total != Some(0)).then_some(section))
    }
}

impl<T> List<T> {
    pub(super) const BLANK: Self = Self {
        title: "",
        about: "",
        columns: &[],
        sort: "",
        filters: &[],
        empty: ("Nothing here", ""),
        action: None,
    };

    pub(super) fn heading(&self) -> Page {
        Page::new(self.title).subtitle(self.about)
    }

    /// Runs the search in the page's URL.
    pub(super) async fn fetch<R: Row>(&self, cx: &Context) -> Result<Found<R>, Error> {
        let api_only = ["jsonp", "consistency", "offset", "limit", "sum"];
        if let Some(name) = api_only.into_iter().find(|name| cx.params.0.contains_key(*name)) {
            return Err(Error::invalid(format!("Cannot filter by '{name}'.")));
        }
        let all = cx.params.with(&[("page", ""), ("sort", self.sort(cx))]).0;
        let pairs: Vec<_> = all.iter().map(|it| (it.0.as_str(), it.1.as_str())).collect();
        let offset = offset(cx)?;
        if cx.params.get("sort").is_empty() {
            live_first(cx, &pairs, offset, PAGE_ROWS).await
        } else {
            window(cx, &pairs, offset, PAGE_ROWS).await
        }
    }

    /// Searches, sorts and pages a list that the API returns as a whole. `fields` returns an
    /// item's values under the names that they have in the URL.
    pub(super) fn local(
        &self,
        cx: &Context,
        items: Vec<T>,
        fields: fn(&T) -> Value,
    ) -> Result<Body, Error> {
        self.paged(cx, &self.select(cx, items, fields)?)
    }

    /// Returns the items that `local` shows.
    pub(super) fn select(
        &self,
        cx: &Context,
        items: Vec<T>,
        fields: fn(&T) -> Value,
    ) -> Result<Found<T>, Error> {
        let (text, sort) = (cx.params.get("q").to_lowercase(), self.sort(cx));
        let keys: Vec<_> = self.columns.iter().map(|it| it.1.trim_start_matches('-')).collect();
        let (key, filters) = (sort.trim_start_matches('-'), filters(cx));
        let mut named = filters.iter().map(|(name, _)| *name).chain([key]);
        if let Some(name) = named.find(|name| !keys.contains(name)) {
            return Err(Error::invalid(format!("Cannot sort or filter by '{name}'.")));
        }
        let mut items: Vec<_> = items.into_iter().map(|item| (fields(&item), item)).collect();
        items.retain(|(item, _)| {
            let texts = keys.iter().chain(&["name"]).filter_map(|key| item[key].as_str());
            let texts = texts.collect::<Vec<_>>().join(" ").to_lowercase();
            let equals =
                |own: &Value, it: &str| own == it || it.parse().is_ok_and(|it: f64| own == it);
            text.split_whitespace().all(|word| texts.contains(word))
                && filters.iter().all(|(name, value)| equals(&item[name], value))
        });
        items.sort_by(|(a, _), (b, _)| {
            let [one, other] = [a, b].map(|it| it[key].as_f64().unwrap_or_default());
            one.total_cmp(&other).then(a[key].as_str().cmp(&b[key].as_str()))
        });
        if key != sort {
            items.reverse();
        }
        let total = Some(items.len());
        let items = items.into_iter().skip(offset(cx)?).take(PAGE_ROWS).map(|it| it.1).collect();
        Ok(Found { total, items, sums: None, next: None })
    }

    /// Shows items without controls.
    pub(super) fn plain(&self, items: &[T]) -> Body {
        Body::Table(self.table(items))
    }

    /// Shows a page of search results with its controls.
    pub(super) fn paged(&self, cx: &Context, found: &Found<T>) -> Result<Body, Error> {
        let mut table = self.table(&found.items);
        let (first_page, sort) = (cx.params.with(&FIRST_PAGE), self.sort(cx));
        for ((link, order), (_, key, _)) in table.headings.iter_mut().zip(self.columns) {
            let field = key.trim_start_matches('-');
            let next;
            (*order, next) = match sort.strip_suffix(field) {
                _ if field.is_empty() => continue,
                Some("") => ("ascending", format!("-{field}")),
                Some("-") => ("descending", field.to_owned()),
                _ => ("none", (*key).to_owned()),
            };
            link.href = first_page.url(&cx.path, &[("sort", &next)]);
        }
        let (start, total) = (offset(cx)?, found.total.unwrap_or(0) as f64);
        let end = start + table.rows.len();
        if total > 0.0 && end > start {
            let [from, to, total] = [(start + 1) as f64, end as f64, total].map(format::number);
            table.range = format!("{from}–{to} of {total}");
        }
        let page = |number: usize| cx.link(&[("page", &number.to_string())]);
        if start > 0 || !cx.params.get("from").is_empty() {
            table.pages.push(Link::new("First", cx.link(&FIRST_PAGE)));
        }
        table.pages.extend((start > 0).then(|| Link::new("Previous", page(start / PAGE_ROWS))));
        if (end as f64) < total {
            table.pages.push(Link::new("Next", page(start / PAGE_ROWS + 2)));
        }
        if let Some(next) = &found.next {
            table.pages.push(Link::new("Next", cx.link(&[("from", next)])));
            table.empty = ("No matches in this part of the log", "Choose Next to search further.");
        } else if !cx.params.with(&[("sort", ""), ("path", "")]).0.is_empty() {
            table.empty = ("No matches", "Try other words, or remove a filter.");
        }
        table.search = Some(self.search(cx));
        Ok(Body::Table(table))
    }

    fn search(&self, cx: &Context) -> Search {
        let (first_page, mut active) = (cx.params.with(&FIRST_PAGE), filters(cx));
        let toggle = |label: &str, name: &str, value: &str| {
            let is_on = cx.params.get(name) == value;
            let href = first_page.url(&cx.path, &[(name, if is_on { "" } else { value })]);
            Link::new(label, href).current(is_on)
        };
        active.retain(|active| !self.filters.iter().any(|it| (it.1, it.2) == *active));
        let shortcuts = self.filters.iter().map(|it| toggle(it.0, it.1, it.2));
        let others = active.iter().map(|it| toggle(&format!("{}: {}", it.0, it.1), it.0, it.1));
        Search {
            text: cx.params.get("q").to_owned(),
            kept: first_page.with(&[("q", "")]).0.into_iter().collect(),
            filters: shortcuts.chain(others).collect(),
        }
    }

    fn sort<'a>(&self, cx: &'a Context) -> &'a str {
        Some(cx.params.get("sort")).filter(|sort| !sort.is_empty()).unwrap_or(self.sort)
    }

    fn table(&self, items: &[T]) -> Box<Table> {
        let row = |item| self.columns.iter().map(|it| (it.0, it.2(item).abridged())).collect();
        Box::new(Table {
            headings: self.columns.iter().map(|it| (Link::new(it.0, ""), "none")).collect(),
            rows: items.iter().map(row).collect(),
            empty: self.empty,
            ..Table::default()
        })
    }
}

async fn window<R: Row>(
    cx: &Context,
    pairs: Filters<'_>,
    offset: usize,
    limit: usize,
) -> Result<Found<R>, Error> {
    let (offset, limit) = (offset.to_string(), limit.to_string());
    let all = [pairs, &[("offset", offset.as_str()), ("limit", limit.as_str())]].concat();
    if hides_drills(R::KIND, pairs) {
        let others = [all.as_slice(), &[(DRILL, "false")]].concat();
        match cx.search::<R>(&others).await {
            // A leader of release 0.5.0 or earlier refuses this filter.
            Err(error) if error.status == StatusCode::BAD_REQUEST => {}
            answer => return answer,
        }
    }
    cx.search(&all).await
}

/// Returns whether a search leaves out the operations of live drills, which would fill its pages.
/// One that asks for more than an agent finds them.
fn hides_drills(kind: SearchKind, pairs: Filters<'_>) -> bool {
    kind == SearchKind::Operations && pairs.iter().all(|it| matches!(it.0, "sort" | "agent_id"))
}

/// Like `window`, with live tasks before ended ones. That takes two searches, because the API sorts
/// by one field.
async fn live_first<R: Row>(
    cx: &Context,
    pairs: Filters<'_>,
    offset: usize,
    limit: usize,
) -> Result<Found<R>, Error> {
    if R::KIND != SearchKind::Tasks || pairs.iter().any(|it| it.0 == "ended") {
        return window(cx, pairs, offset, limit).await;
    }
    let [live, ended] = ["false", "true"].map(|value| [pairs, &[("ended", value)]].concat());
    let mut found = window::<R>(cx, &live, offset, limit).await?;
    let (count, room) = (found.total.unwrap_or(0), limit.saturating_sub(found.items.len()));
    let rest = window::<R>(cx, &ended, offset.saturating_sub(count), room).await?;
    found.items.extend(rest.items);
    found.total = rest.total.map(|total| total + count);
    Ok(found)
}

fn filters(cx: &Context) -> Vec<(&str, &str)> {
    let all = cx.params.0.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let controls = ["q", "sort", "page", "from", "path"];
    all.filter(|(name, value)| !value.is_empty() && !controls.contains(name)).collect()
}

fn offset(cx: &Context) -> Result<usize, Error> {
    match (cx.params.get("page"), cx.params.get("page").parse::<usize>()) {
        ("", _) => Ok(0),
        (_, Ok(page @ 1..=1_000_000)) => Ok((page - 1) * PAGE_ROWS),
        (text, _) => Err(Error::invalid(format!("Page '{text}' is not from 1 to 1,000,000."))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_general_lists_of_operations_hide_drills() {
        let sort = ("sort", "-submitted_at");
        assert!(hides_drills(SearchKind::Operations, &[sort]));
        assert!(hides_drills(SearchKind::Operations, &[sort, ("agent_id", "c-S0")]));
        for filter in [("drill", "true"), ("state", "OPERATION_PENDING"), ("q", "canary")] {
            assert!(!hides_drills(SearchKind::Operations, &[sort, filter]), "{filter:?}");
        }
        assert!(!hides_drills(SearchKind::Volumes, &[sort]));
    }
}
