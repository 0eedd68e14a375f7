//! Output of list commands: a table, JSON or YAML, optionally sorted by a column and refreshed with
//! `--watch`.

use std::cmp::Ordering;

use clap::Args;
use schema::routes::Endpoint;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::client::Client;
use super::output::{Output, Screen, human, print, table};
use super::watch::Watch;
use crate::exit::Failure;

/// A list in both tabular and JSON form.
pub(crate) struct Listing {
    /// Names of the columns.
    pub(crate) headers: Vec<&'static str>,
    /// Number of leading columns shown without `-o wide`.
    pub(crate) default_columns: usize,
    /// The rows, with one cell per column.
    pub(crate) rows: Vec<Vec<String>>,
    /// The list as JSON; usually an array with one entry per row.
    pub(crate) json: Value,
}

impl Listing {
    /// Builds a list. `columns` has the form `ID, ROLE | LABELS`; those after `|` need `-o wide`.
    pub(crate) fn new(
        columns: &'static str,
        rows: impl IntoIterator<Item = Vec<String>>,
        json: Value,
    ) -> Self {
        let headers: Vec<_> = columns.split([',', '|']).map(str::trim).collect();
        let mut default_columns = columns.split('|').take(1).flat_map(|it| it.split(',')).count();
        let mut rows: Vec<_> = rows.into_iter().collect();
        if let Some(index) = headers.iter().position(|header| *header == "STATE") {
            for cell in rows.iter_mut().filter_map(|row| row.get_mut(index)) {
                *cell = human::state(cell);
            }
        }
        // This column takes no room while all agents serve.
        let last = default_columns - 1;
        if headers[last] == "ABSENCE" && rows.iter().all(|row| row[last].is_empty()) {
            default_columns = last;
        }
        Self { headers, default_columns, rows, json }
    }

    /// Marks the states and the JSON entries if they were read without a leader.
    pub(super) fn stale_if(mut self, is_stale: bool) -> Self {
        if is_stale {
            let column = self.headers.iter().position(|header| *header == "STATE");
            for cell in self.rows.iter_mut().filter_map(|row| row.get_mut(column?)) {
                cell.push_str(" (stale)");
            }
            for entry in self.json.as_array_mut().into_iter().flatten() {
                entry["stale"] = true.into();
            }
        }
        self
    }

    /// Returns the first row as pairs of column and value.
    pub(super) fn fields(&self) -> Vec<[String; 2]> {
        let names = self.headers.iter().map(|header| header.to_lowercase());
        names.zip(self.rows.iter().flatten().cloned()).map(Into::into).collect()
    }

    /// Prints a list of one object with a line per column, followed by `more`.
    pub(super) fn print_fields(self, output: Output, more: &[[String; 2]]) -> Result<(), Failure> {
        if output.is_data() {
            return self.print(output);
        }
        print(&table::render(&["FIELD", "VALUE"], &[self.fields().as_slice(), more].concat()))
    }

    /// Prints the list in the given format.
    pub(crate) fn print(self, output: Output) -> Result<(), Failure> {
        print(&self.text(output, Screen::of_output())?)
    }

    /// Renders the list in the given format. The plain table is fitted to `screen`, if any.
    pub(super) fn text(
        mut self,
        output: Output,
        screen: Option<Screen>,
    ) -> Result<String, Failure> {
        if output.is_data() {
            return output.data(&self.json);
        }
        if output == Output::Table {
            self.headers.truncate(self.default_columns);
            self.rows.iter_mut().for_each(|row| row.truncate(self.default_columns));
            if let Some(screen) = screen {
                table::fit(&self.headers, &mut self.rows, screen.columns);
            }
        }
        Ok(table::render(&self.headers, &self.rows))
    }

    /// Sorts the rows, and the JSON entries with them, by a column.
    fn sort(&mut self, column: &str) -> Result<(), Failure> {
        // As in sizes, MB is another name for MiB.
        let name = if column.eq_ignore_ascii_case("mb") { "MiB" } else { column };
        let index = self.headers.iter().position(|header| header.eq_ignore_ascii_case(name));
        let index = index.ok_or_else(|| {
            let known = self.headers.join(", ").to_lowercase();
            Failure::Usage(format!("--sort-by '{column}': expected one of {known}"))
        })?;
        let mut order: Vec<usize> = (0..self.rows.len()).collect();
        order.sort_by(|one, other| compare(&self.rows[*one][index], &self.rows[*other][index]));
        if let Value::Array(entries) = &mut self.json
            && entries.len() == order.len()
        {
            *entries = order.iter().map(|index| entries[*index].take()).collect();
        }
        self.rows = order.iter().map(|index| std::mem::take(&mut self.rows[*index])).collect();
        Ok(())
    }
}

/// Flags of every command that lists something.
#[derive(Debug, Default, Args)]
pub(super) struct ListFlags {
    /// Sort by this column (any column of -o wide)
    #[arg(long, value_name = "COLUMN")]
    sort_by: Option<String>,
    #[command(flatten)]
    watch: Watch,
}

impl ListFlags {
    /// Prints the entries of a paged list, which are stale if there is no leader.
    pub(super) async fn show_list<T: DeserializeOwned + Clone>(
        &self,
        client: &mut Client,
        output: Output,
        endpoint: Endpoint<Vec<T>>,
        columns: &'static str,
        cells: fn(&T) -> Vec<String>,
    ) -> Result<(), Failure> {
        let fetch = async |client: &mut Client| {
            let read = async |client: &mut Client| client.list(endpoint.clone()).await;
            let (entries, is_stale) = Box::pin(client.read_or_stale(read)).await;
            let entries = entries?;
            Ok(Listing::new(columns, entries.iter().map(cells), entries.json()).stale_if(is_stale))
        };
        self.show(client, output, fetch).await
    }

    /// Prints the list that `fetch` returns, once or repeatedly with `--watch`.
    pub(super) async fn show(
        &self,
        client: &mut Client,
        output: Output,
        mut fetch: impl AsyncFnMut(&mut Client) -> Result<Listing, Failure>,
    ) -> Result<(), Failure> {
        let text = async |client: &mut Client| {
            let mut listing = fetch(client).await?;
            if let Some(column) = &self.sort_by {
                listing.sort(column)?;
            }
            listing.text(output, Screen::of_output())
        };
        self.watch.show(client, text).await
    }
}

/// A run of digits or of other characters within a cell.
#[derive(Debug, PartialEq, PartialOrd)]
enum Part<'a> {
    Number(f64),
    Text(&'a str),
}

/// Compares cells in natural order: S2 before S10, cpus 0.5 before cpus 4, 10.0.0.9 before
/// 10.0.0.10.
fn compare(one: &str, other: &str) -> Ordering {
    parts(one).partial_cmp(&parts(other)).unwrap_or(Ordering::Equal)
}

fn parts(text: &str) -> Vec<Part<'_>> {
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    let mut parts = Vec::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let end = rest.find(|c: char| is_numeric(c) != is_numeric(first)).unwrap_or(rest.len());
        let (part, tail) = rest.split_at(end);
        rest = tail;
        if !is_numeric(first) {
            parts.push(Part::Text(part));
        } else if let Ok(number) = part.parse() {
            parts.push(Part::Number(number));
        } else {
            // An address or a version: numbers with dots between them.
            let numbers = part.split('.').filter_map(|number| number.parse().ok());
            parts.extend(numbers.map(Part::Number));
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn listing() -> Listing {
        let row = |id: &str, text: &str, more: &str| [id, text, more].map(str::to_owned).to_vec();
        let rows = [row("S10", "x", "1"), row("S2", &"long ".repeat(30), "3"), row("S1", "", "2")];
        Listing::new("ID, TEXT | MORE", rows, json!([{"id": "S10"}, {"id": "S2"}, {"id": "S1"}]))
    }

    #[test]
    fn cells_sort_in_natural_order() {
        for ascending in [
            &["", "2", "10", "S2", "S10"][..],
            &["cpus 0.25", "cpus 0.5", "cpus 4"],
            &["10.0.0.9:5050", "10.0.0.10:5050"],
            &["0.9.1", "0.10.0"],
            &["a", "a.b", "b"],
        ] {
            for pair in ascending.windows(2) {
                assert_eq!(compare(pair[0], pair[1]), Ordering::Less, "{pair:?}");
                assert_eq!(compare(pair[1], pair[0]), Ordering::Greater, "{pair:?}");
            }
        }
    }

    #[test]
    fn rows_and_entries_are_sorted_together() {
        let mut by_id = listing();
        by_id.sort("id").unwrap();
        assert_eq!(by_id.json, json!([{"id": "S1"}, {"id": "S2"}, {"id": "S10"}]));
        assert_eq!(by_id.rows[2][0], "S10");
        by_id.sort("More").unwrap();
        assert_eq!(by_id.json, json!([{"id": "S10"}, {"id": "S1"}, {"id": "S2"}]));
        let unknown = "--sort-by 'size': expected one of id, text, more";
        assert_eq!(by_id.sort("size"), Err(Failure::Usage(unknown.to_owned())));
    }

    #[test]
    fn renders_every_format() {
        let lines = |output, screen| {
            let text = listing().text(output, screen).unwrap();
            text.lines().map(str::to_owned).collect::<Vec<_>>()
        };
        let table = lines(Output::Table, Some(Screen::SMALLEST));
        assert_eq!(table[0], "ID   TEXT");
        assert!(table.iter().all(|line| line.chars().count() <= 80), "{table:#?}");
        assert!(table[2].ends_with('…'));
        // Piped output is not truncated.
        assert!(lines(Output::Table, None)[2].len() > 100);
        let wide = lines(Output::Wide, Some(Screen::SMALLEST));
        assert!(wide[0].ends_with("MORE") && wide[2].len() > 100, "{wide:#?}");
        assert_eq!(lines(Output::Json, None).concat().replace(' ', ""), listing().json.to_string());
        assert_eq!(lines(Output::Yaml, None), ["---", "- id: S10", "- id: S2", "- id: S1"]);
    }
}
