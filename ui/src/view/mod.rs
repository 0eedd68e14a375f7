//! The parts that pages are made of. They hold plain text, which the templates escape.
//!
//! - `format.rs`: fields, amounts and times as text
//! - `cell.rs`: one value in a table or a list of properties
//! - `diff.rs`: the lines in which two texts differ

pub(crate) mod cell;
pub(crate) mod diff;
pub(crate) mod format;

use axum::response::Response;
use http::StatusCode;

use self::cell::Cell;
use crate::api::Error;

/// The length at which a message is cut.
const MESSAGE_CHARS_MAX: usize = 2_000;

pub(crate) enum Reply {
    Page(Page),
    Raw(Response),
}

#[derive(Default)]
pub(crate) struct Page {
    pub(crate) status: StatusCode,
    pub(crate) title: String,
    pub(crate) subtitle: String,
    /// The pages above this one. The first is marked in the navigation.
    pub(crate) crumbs: Vec<Link>,
    pub(crate) badges: Vec<Cell>,
    pub(crate) buttons: Vec<Button>,
    pub(crate) sections: Vec<Section>,
}

impl Page {
    pub(crate) fn new(title: &str) -> Self {
        Self { title: format::shorten(title, MESSAGE_CHARS_MAX), ..Self::default() }
    }

    /// Starts the page of one entry of a list, such as `Agents`.
    pub(crate) fn detail(list: &str, title: &str, state: &str) -> Self {
        let crumbs = vec![Link::new(list, format!("/ui/{}", list.to_lowercase()))];
        let badges = (!state.is_empty()).then(|| cell::state(state)).into_iter().collect();
        Self { crumbs, badges, ..Self::new(title) }
    }

    pub(crate) fn subtitle(self, text: &str) -> Self {
        Self { subtitle: text.to_owned(), ..self }
    }

    pub(crate) fn section(self, title: &str, body: Body) -> Self {
        self.with(Section::new(title, body))
    }

    pub(crate) fn with(mut self, section: impl Into<Option<Section>>) -> Self {
        self.sections.extend(section.into());
        self
    }
}

pub(crate) struct Section {
    pub(crate) title: String,
    pub(crate) links: Vec<Link>,
    pub(crate) body: Body,
}

impl Section {
    pub(crate) fn new(title: &str, body: Body) -> Self {
        Self { title: title.to_owned(), links: Vec::new(), body }
    }

    /// Links to the whole list, of which this section shows a part.
    pub(crate) fn view_all(mut self, count: usize, href: impl ToString) -> Self {
        self.links.push(Link::new(format!("View all ({})", format::number(count as f64)), href));
        self
    }
}

pub(crate) enum Body {
    /// Large figures.
    Tiles(Vec<(&'static str, Cell)>),
    Facts(Vec<(&'static str, Cell)>),
    Table(Box<Table>),
    Notices(Vec<Notice>),
    Text(String),
    /// Text that grows at its end.
    Log(String),
    Form(Box<Form>),
}

impl Body {
    /// Lists the properties that have a value.
    pub(crate) fn facts(mut facts: Vec<(&'static str, Cell)>) -> Self {
        facts.retain(|(_, cell)| !cell.is_empty());
        Self::Facts(facts)
    }

    /// Returns the texts that may quote messages of the masters. Names, labels, definitions and
    /// logs are the user's own, and are not among them.
    pub(crate) fn messages(&mut self) -> Vec<&mut String> {
        match self {
            Self::Tiles(cells) | Self::Facts(cells) => {
                cells.iter_mut().flat_map(|it| it.1.messages()).collect()
            }
            Self::Table(table) => {
                table.rows.iter_mut().flatten().flat_map(|it| it.1.messages()).collect()
            }
            Self::Notices(notices) => notices.iter_mut().flat_map(Notice::messages).collect(),
            Self::Form(form) => form.errors.iter_mut().flat_map(Notice::messages).collect(),
            Self::Text(_) | Self::Log(_) => Vec::new(),
        }
    }

    pub(crate) fn error(error: &Error) -> Self {
        Self::Notices(vec![error.into()])
    }
}

#[derive(Default)]
pub(crate) struct Link {
    pub(crate) text: String,
    /// Empty for plain text.
    pub(crate) href: String,
    pub(crate) is_current: bool,
}

impl Link {
    pub(crate) fn new(text: impl ToString, href: impl ToString) -> Self {
        Self { text: text.to_string(), href: href.to_string(), is_current: false }
    }

    pub(crate) fn current(self, is_current: bool) -> Self {
        Self { is_current, ..self }
    }
}

pub(crate) struct Button {
    pub(crate) link: Link,
    pub(crate) class: &'static str,
    /// Whether it leads straight to the dry run, because the action has no inputs.
    pub(crate) is_post: bool,
    /// The reason why it is disabled, or empty.
    pub(crate) obstacle: &'static str,
}

pub(crate) struct Notice {
    /// `good`, `info`, `warn` or `bad`.
    pub(crate) tone: &'static str,
    pub(crate) title: String,
    pub(crate) lines: Vec<String>,
    /// The end of a task's output, or empty.
    pub(crate) log: String,
    pub(crate) steps: schema::Steps,
    pub(crate) links: Vec<Link>,
}

impl Notice {
    pub(crate) fn new(tone: &'static str, title: &str) -> Self {
        let title = format::escape_direction(&format::shorten(title, MESSAGE_CHARS_MAX));
        let (lines, log, steps, links) = Default::default();
        Self { tone, title, lines, log, steps, links }
    }

    pub(crate) fn messages(&mut self) -> impl Iterator<Item = &mut String> {
        self.lines.iter_mut().chain([&mut self.title])
    }

    pub(crate) fn line(mut self, text: impl AsRef<str>) -> Self {
        self.lines.push(format::shorten(text.as_ref(), MESSAGE_CHARS_MAX));
        self
    }

    pub(crate) fn link(mut self, text: &str, href: impl ToString) -> Self {
        self.links.push(Link::new(text, href));
        self
    }
}

impl From<&Error> for Notice {
    fn from(error: &Error) -> Self {
        error.details.iter().fold(Self::new("bad", &error.message), Self::line)
    }
}

#[derive(Default)]
pub(crate) struct Table {
    /// Each heading with its `aria-sort` value.
    pub(crate) headings: Vec<(Link, &'static str)>,
    /// Each cell with its heading, which narrow screens show beside it.
    pub(crate) rows: Vec<Vec<(&'static str, Cell)>>,
    /// The title and the advice to show if there are no rows.
    pub(crate) empty: (&'static str, &'static str),
    pub(crate) search: Option<Search>,
    /// Such as `1–50 of 120`.
    pub(crate) range: String,
    pub(crate) pages: Vec<Link>,
}

pub(crate) struct Search {
    pub(crate) text: String,
    /// The parameters that a new search keeps.
    pub(crate) kept: Vec<(String, String)>,
    pub(crate) filters: Vec<Link>,
}

#[derive(Default)]
pub(crate) struct Form {
    pub(crate) action: String,
    pub(crate) cancel: String,
    pub(crate) inputs: Vec<Input>,
    pub(crate) hidden: Vec<(&'static str, String)>,
    pub(crate) errors: Vec<Notice>,
    /// The lines of a successful dry run: `removed`, `added` or `note`, and a text.
    pub(crate) changes: Vec<(&'static str, String)>,
    /// The changed lines of an edited text, in the same form.
    pub(crate) lines: Vec<(&'static str, String)>,
    /// Whether the text that is being edited has changed on the masters.
    pub(crate) is_outdated: bool,
    /// The label and the class of the button that executes the call, once it has been previewed.
    pub(crate) confirm: Option<(&'static str, &'static str)>,
    /// The text that the viewer must type to confirm, or empty.
    pub(crate) challenge: String,
}

pub(crate) struct Input {
    pub(crate) name: &'static str,
    pub(crate) label: &'static str,
    pub(crate) help: &'static str,
    pub(crate) value: String,
    pub(crate) is_multiline: bool,
    /// Value, label and whether it is selected. Empty for a text field.
    pub(crate) choices: Vec<(&'static str, &'static str, bool)>,
    pub(crate) suggestions: Vec<String>,
    pub(crate) error: Option<Notice>,
}
