//! The parameters of a search, and their evaluation on any kind of row.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeMap;

use regex::{Regex, RegexBuilder};
use schema::{Absence, SearchPage};
use serde::Serialize;
use serde_json::{Value, json};

use crate::api::request::error::ApiError;

const LIMIT_DEFAULT: usize = 50;
const LIMIT_MAX: usize = 1_000;
/// The limits of `q`. Each word is compared with every row.
const WORDS_MAX: usize = 8;
const TEXT_BYTES_MAX: usize = 512;

/// The value of a row's field.
#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum Field<'a> {
    Null,
    Flag(bool),
    Count(u64),
    Number(f64),
    Text(Cow<'a, str>),
    /// Matches if any element does.
    List(Vec<String>),
    /// Matches its kind, and sorts by its start.
    Absence(Box<Absence>),
}

impl<'a> Field<'a> {
    pub(super) fn text(text: impl Into<Cow<'a, str>>) -> Self {
        Self::Text(text.into())
    }

    pub(super) fn optional(text: Option<&'a str>) -> Self {
        text.map_or(Self::Null, Self::text)
    }

    pub(super) fn absence(absence: Option<Absence>) -> Self {
        absence.map_or(Self::Null, |it| Self::Absence(Box::new(it)))
    }

    fn equals(&self, wanted: &str) -> bool {
        match self {
            Self::Null => wanted.is_empty(),
            Self::Flag(flag) => wanted.parse() == Ok(*flag),
            Self::Count(count) => wanted.parse() == Ok(*count),
            Self::Number(number) => wanted.parse() == Ok(*number),
            Self::Text(text) => text == wanted,
            Self::List(list) => list.iter().any(|text| text == wanted),
            Self::Absence(absence) => absence.kind.as_str() == wanted,
        }
    }

    fn contains(&self, word: &Regex) -> bool {
        match self {
            Self::Text(text) => word.is_match(text),
            Self::List(list) => list.iter().any(|text| word.is_match(text)),
            _ => false,
        }
    }

    /// Compares two values of one field.
    fn compare(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Flag(one), Self::Flag(other)) => one.cmp(other),
            (Self::Count(one), Self::Count(other)) => one.cmp(other),
            (Self::Number(one), Self::Number(other)) => one.total_cmp(other),
            (Self::Text(one), Self::Text(other)) if one != other => runs(one).cmp(runs(other)),
            (Self::List(one), Self::List(other)) => one.cmp(other),
            (Self::Absence(one), Self::Absence(other)) => one.since.total_cmp(&other.since),
            _ => Ordering::Equal,
        }
    }
}

/// Splits a text into digits and other runs, keyed so that `S9` sorts before `S10`.
fn runs(text: &str) -> impl Iterator<Item = (usize, &[u8])> {
    let runs = text.as_bytes().chunk_by(|one, next| one.is_ascii_digit() == next.is_ascii_digit());
    runs.map(|run| (if run[0].is_ascii_digit() { run.len() } else { usize::MAX }, run))
}

/// An entry of a searchable list. Field names are separated by spaces.
pub(super) trait Row {
    /// The fields that `q` searches, cheapest first.
    const SEARCHED: &'static str;
    /// The remaining fields.
    const OTHERS: &'static str;

    fn get(&self, name: &str) -> Field<'_>;
}

pub(super) struct Query {
    pub(super) words: Vec<Regex>,
    pub(super) filters: BTreeMap<String, String>,
    pub(super) sort: Option<String>,
    pub(super) is_descending: bool,
    pub(super) sums: Vec<String>,
    pub(super) offset: usize,
    pub(super) limit: usize,
}

impl Query {
    pub(super) fn parse(mut filters: BTreeMap<String, String>) -> Result<Self, ApiError> {
        filters.retain(|name, _| !["consistency", "jsonp"].contains(&name.as_str()));
        let mut number = |name: &str, default: usize, max: usize| {
            let number = filters.remove(name).map_or(Some(default), |text| text.parse().ok());
            number.filter(|number| *number <= max).ok_or_else(|| {
                ApiError::bad_request(format!("Expecting '{name}' to be a number from 0 to {max}"))
            })
        };
        let offset = number("offset", 0, u32::MAX as usize)?;
        let limit = number("limit", LIMIT_DEFAULT, LIMIT_MAX)?;
        let text = filters.remove("q").unwrap_or_default();
        if text.len() > TEXT_BYTES_MAX || text.split_whitespace().count() > WORDS_MAX {
            return Err(ApiError::bad_request(format!(
                "Expecting 'q' to have at most {WORDS_MAX} words and {TEXT_BYTES_MAX} bytes"
            )));
        }
        let words = text.split_whitespace().map(|word| {
            let built = RegexBuilder::new(&regex::escape(word)).case_insensitive(true).build();
            built.map_err(|error| ApiError::bad_request(format!("Malformed 'q': {error}")))
        });
        let (sort, sums) = (filters.remove("sort"), filters.remove("sum").unwrap_or_default());
        Ok(Self {
            words: words.collect::<Result<_, _>>()?,
            is_descending: sort.as_ref().is_some_and(|name| name.starts_with('-')),
            sort: sort.map(|name| name.strip_prefix('-').unwrap_or(&name).to_owned()),
            sums: sums.split_terminator(',').map(str::to_owned).collect(),
            filters,
            offset,
            limit,
        })
    }

    /// Returns whether rows with this value can match, so that a caller can skip whole groups.
    pub(super) fn allows(&self, name: &str, value: &str) -> bool {
        self.filters.get(name).is_none_or(|wanted| wanted == value)
    }

    pub(super) fn run<R: Row>(
        &self,
        rows: impl Iterator<Item = R>,
    ) -> Result<SearchPage, ApiError> {
        let searched: Vec<&str> = R::SEARCHED.split(' ').collect();
        let fields: Vec<&str> = R::SEARCHED.split(' ').chain(R::OTHERS.split(' ')).collect();
        let mut named = self.filters.keys().chain(&self.sort).chain(&self.sums);
        if let Some(name) = named.find(|name| !fields.contains(&name.as_str())) {
            let text = format!("Unknown field '{name}'; the fields are {}", fields.join(", "));
            return Err(ApiError::bad_request(text));
        }
        let is_match = |row: &R| {
            let has = |word: &Regex| searched.iter().any(|name| row.get(name).contains(word));
            self.filters.iter().all(|(name, wanted)| row.get(name).equals(wanted))
                && self.words.iter().all(has)
        };
        let rows: Vec<R> = rows.filter(is_match).collect();
        let mut sums: BTreeMap<_, _> = self.sums.iter().map(|name| (name.clone(), 0.0)).collect();
        for (name, sum) in &mut sums {
            for row in &rows {
                *sum += match row.get(name) {
                    Field::Number(number) => number,
                    Field::Count(count) => count as f64,
                    Field::Null => 0.0,
                    _ => return Err(ApiError::bad_request(format!("'{name}' is not a number"))),
                };
            }
        }
        let keys = rows.iter().map(|row| self.sort.as_ref().map_or(Field::Null, |it| row.get(it)));
        let items = self.page(keys.enumerate().collect()).into_iter().map(|at| {
            fields.iter().map(|name| (*name, json!(rows[at].get(name)))).collect::<Value>()
        });
        Ok(SearchPage { total: Some(rows.len()), items: items.collect(), sums, next: None })
    }

    /// Returns the positions of the page's rows. Null sorts last in both directions.
    fn page<'a>(&self, mut keys: Vec<(usize, Field<'a>)>) -> Vec<usize> {
        let order = |one: &(usize, Field<'a>), other: &(usize, Field<'a>)| {
            let by_value = one.1.compare(&other.1).then(one.0.cmp(&other.0));
            let nulls = matches!(one.1, Field::Null).cmp(&matches!(other.1, Field::Null));
            nulls.then(if self.is_descending { by_value.reverse() } else { by_value })
        };
        if self.offset >= keys.len() {
            return Vec::new();
        }
        // Two selections take linear time; only the page itself is sorted.
        keys.select_nth_unstable_by(self.offset, order);
        keys.drain(..self.offset);
        if self.limit < keys.len() {
            keys.select_nth_unstable_by(self.limit, order);
            keys.truncate(self.limit);
        }
        keys.sort_unstable_by(order);
        keys.into_iter().map(|(at, _)| at).collect()
    }
}
