//! Tables with search, sorting and paging. All three are in the URL: `q`, `sort` and `page`. Any
//! other parameter filters by the field of that name.

use serde_json::{Value, json};

use crate::actions::Action;
use crate::api::Error;
use crate::context::Context;
use crate::url;
use crate::view::cell::Cell;
use crate::view::format::{self, Json as _};
use crate::view::{Body, Link, Page, Search, Section, Table};

const PAGE_ROWS: usize = 50;
/// The rows of a table within another page.
const RELATED_ROWS: &str = "8";
/// The changes that lead back to the first page. `from` is the cursor of the audit log.
const FIRST_PAGE: [(&str, &str); 2] = [("page", ""), ("from", "")];

/// A heading, the `sort` value of a first click on it (or empty), and the cell of an item.
pub(super) type Column = (&'static str, &'static str, fn(&Value) -> Cell);

pub(super) struct List {
    /// In lowercase, also the kind in `/api/v1/search` and the path of the page.
    pub(super) title: &'static str,
    pub(super) about: &'static str,
    pub(super) columns: &'static [Column],
    pub(super) sort: &'static str,
    /// Shortcuts for filters: label, field and value.
    pub(super) filters: &'static [(&'static str, &'static str, &'static str)],
    pub(super) empty: (&'static str, &'static str),
    pub(super) action: Option<Action>,
}

impl List {
    pub(super) const BLANK: Self = Self {
        title: "",
        about: "",
        columns: &[],
        sort: "",
        filters: &[],
        empty: ("Nothing here", ""),
        action: None,
    };

    pub(super) async fn page(&self, cx: &Context) -> Result<Page, Error> {
        let found = self.fetch(cx).await?;
        let mut page = self.heading().section("", self.paged(cx, &found)?);
        if let Some(action) = self.action {
            let given = [("agent", cx.params.get("agent_id")), ("role", cx.params.get("role"))];
            page.buttons.push(action.button(cx, &given, given[1].1).await);
        }
        Ok(page)
    }

    pub(super) fn heading(&self) -> Page {
        Page::new(self.title).subtitle(self.about)
    }

    /// Runs the search in the page's URL.
    pub(super) async fn fetch(&self, cx: &Context) -> Result<Value, Error> {
        let api_only = ["jsonp", "consistency", "offset", "limit", "sum"];
        if let Some(name) = api_only.into_iter().find(|name| cx.params.0.contains_key(*name)) {
            return Err(Error::invalid(format!("Cannot filter by '{name}'.")));
        }
        let (offset, limit) = (offset(cx)?.to_string(), PAGE_ROWS.to_string());
        let path = format!("/api/v1/search/{}", self.title.to_lowercase());
        let paging =
            [("page", ""), ("sort", self.sort(cx)), ("offset", &offset), ("limit", &limit)];
        cx.api.get(&cx.params.url(&path, &paging)).await
    }

    /// Shows the first matches of a filter within another page, or nothing if there are none.
    pub(super) async fn related(
        &self,
        cx: &Context,
        filters: &[(&str, &str)],
    ) -> Result<Option<Section>, Error> {
        let kind = self.title.to_lowercase();
        let pairs = [&[("sort", self.sort), ("limit", RELATED_ROWS)], filters].concat();
        let found = cx.search(&kind, &pairs).await?;
        let mut section = Section::new(self.title, self.plain(found.list("items")));
        let all = format!("View all ({})", format::number(found.number("total")));
        section.links.push(Link::new(all, url::query(&url::page(&[&kind]), filters)));
        Ok((found["total"] != 0).then_some(section))
    }

    /// Searches, sorts and pages a list that the API returns as a whole.
    pub(super) fn local(&self, cx: &Context, items: &[Value]) -> Result<Body, Error> {
        let (text, sort) = (cx.params.get("q").to_lowercase(), self.sort(cx));
        let keys: Vec<_> = self.columns.iter().map(|it| it.1.trim_start_matches('-')).collect();
        let (key, filters) = (sort.trim_start_matches('-'), filters(cx));
        let mut named = filters.iter().map(|(name, _)| *name).chain([key]);
        if let Some(name) = named.find(|name| !keys.contains(name)) {
            return Err(Error::invalid(format!("Cannot sort or filter by '{name}'.")));
        }
        let mut items: Vec<&Value> = items.iter().collect();
        items.retain(|item| {
            let has = |word| keys.iter().any(|key| item.str(key).to_lowercase().contains(word));
            (text.split_whitespace().all(|word| has(word) || item.str("name").contains(word)))
                && filters.iter().all(|(name, value)| item.text(name) == *value)
        });
        items.sort_by(|a, b| {
            a.number(key).total_cmp(&b.number(key)).then(a.str(key).cmp(b.str(key)))
        });
        if key != sort {
            items.reverse();
        }
        let page: Vec<_> = items.iter().skip(offset(cx)?).take(PAGE_ROWS).collect();
        self.paged(cx, &json!({"total": items.len(), "items": page}))
    }

    /// Shows items without controls.
    pub(super) fn plain(&self, items: &[Value]) -> Body {
        Body::Table(self.table(items))
    }

    /// Shows a page of search results with its controls.
    pub(super) fn paged(&self, cx: &Context, found: &Value) -> Result<Body, Error> {
        let mut table = self.table(found.list("items"));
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
        let (start, total) = (offset(cx)?, found.number("total"));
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
        if let Some(next) = found["next"].as_str() {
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

    fn table(&self, items: &[Value]) -> Box<Table> {
        let row = |item| self.columns.iter().map(|it| (it.0, it.2(item).abridged())).collect();
        Box::new(Table {
            headings: self.columns.iter().map(|it| (Link::new(it.0, ""), "none")).collect(),
            rows: items.iter().map(row).collect(),
            empty: self.empty,
            ..Table::default()
        })
    }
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
