//! Borderless tables with space-padded columns, suitable for terminals and `awk`.

use comfy_table::{Cell, ContentArrangement, Table, presets};

use super::{Screen, abbreviate, color, escape};

/// Blanks between two columns.
const GAP: usize = 2;

/// Renders rows under their headers, with a trailing newline. An empty cell shows as `-`, so that
/// columns can be counted. States are coloured; `printable` strips the colours if needed.
pub(crate) fn render<R, C>(headers: &[&str], rows: &[R]) -> String
where
    R: AsRef<[C]>,
    C: AsRef<str>,
{
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(headers);
    table.enforce_styling().style_text_only();
    for row in rows {
        let cells = row.as_ref().iter().zip(headers).map(|(cell, header)| match cell.as_ref() {
            "" => Cell::new("-"),
            text => match color::colour(header, text) {
                Some(colour) => Cell::new(escape::line(text)).fg(colour),
                None => Cell::new(escape::line(text)),
            },
        });
        table.add_row(cells);
    }
    lines(table)
}

fn lines(mut table: Table) -> String {
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    let mut text = String::new();
    for line in table.lines() {
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

/// Renders name-value pairs, wrapping long values on a terminal.
pub(crate) fn render_fields(fields: &[[String; 2]], screen: Option<Screen>) -> String {
    let mut table = Table::new();
    table
        .load_style(presets::NOTHING)
        .add_rows(fields.iter().map(|field| field.each_ref().map(escape::line)));
    if let Some(columns) = screen.and_then(|screen| screen.columns.try_into().ok()) {
        table.set_content_arrangement(ContentArrangement::Dynamic).set_width(columns);
    }
    lines(table)
}

/// Fits a table to `columns_max`. Ids are always abbreviated. The widest cells are truncated,
/// those of the first column last. Numbers and headers are never truncated.
pub(crate) fn fit(headers: &[&str], rows: &mut [Vec<String>], columns_max: usize) {
    // Escape first, because escapes add width.
    rows.iter_mut().flatten().for_each(|cell| *cell = escape::line(&cell));
    for cell in rows.iter_mut().flatten() {
        if let Some(short) = abbreviate::short(cell).map(str::to_owned) {
            *cell = short;
        }
    }
    let needed = widths(headers, rows, |cell| cell.parse::<f64>().is_ok());
    let mut widths = widths(headers, rows, |_| true);
    while columns(&widths) > columns_max {
        let cut = (0..widths.len()).filter(|index| widths[*index] > needed[*index]);
        let Some(widest) = cut.max_by_key(|index| (*index > 0, widths[*index])) else { break };
        widths[widest] -= 1;
    }
    for row in rows {
        for (cell, width) in row.iter_mut().zip(&widths) {
            if length(cell) > *width {
                *cell = cell.chars().take(width.saturating_sub(1)).chain(['…']).collect();
            }
        }
    }
}

/// Returns each column's width, counting only the cells that `counts` accepts.
fn widths(headers: &[&str], rows: &[Vec<String>], counts: impl Fn(&str) -> bool) -> Vec<usize> {
    let width = |(index, header): (usize, &&str)| {
        let cells = rows.iter().filter_map(|row| row.get(index)).filter(|cell| counts(cell));
        cells.map(|cell| length(cell)).max().unwrap_or_default().max(length(header))
    };
    headers.iter().enumerate().map(width).collect()
}

/// Returns the total line width.
fn columns(widths: &[usize]) -> usize {
    widths.iter().sum::<usize>() + GAP * widths.len().saturating_sub(1)
}

fn length(text: &str) -> usize {
    text.chars().count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_fields_are_wrapped_without_truncation() {
        let text = render_fields(&[["role".to_owned(), "x".repeat(200)]], Some(Screen::SMALLEST));
        assert!(text.lines().all(|line| line.len() <= 80), "{text}");
        assert_eq!(text.matches('x').count(), 200);
    }

    #[test]
    fn columns_are_aligned_and_never_empty() {
        let rows = [["a", ""], ["long", "x y"]];
        assert_eq!(render(&["ID", "NAME"], &rows), "ID    NAME\na     -\nlong  x y\n");
    }

    #[test]
    fn cell_cannot_forge_a_row() {
        let row = ["a\r\nb".to_owned(), "\x1b[39m".to_owned()];
        assert_eq!(render(&["ID", "X"], &[&row]), "ID      X\na\\r\\nb  \\u001b[39m\n");
        assert_eq!(render_fields(&[row], None), "a\\r\\nb  \\u001b[39m\n");
    }

    #[test]
    fn colours_add_no_width() {
        let rows = [["active", "a"], ["lost", "b"], ["x", "c"]];
        let text = render(&["STATE", "ID"], &rows);
        assert_ne!(text.lines().nth(1), Some("active  a"));
        let plain = anstream::adapter::strip_str(&text).to_string();
        assert_eq!(plain, "STATE   ID\nactive  a\nlost    b\nx       c\n");
    }

    fn fitted(row: [&str; 4], columns_max: usize) -> Vec<String> {
        let headers = ["ID", "AGENT", "MiB", "TEXT"];
        let mut rows = vec![row.map(str::to_owned).to_vec()];
        fit(&headers, &mut rows, columns_max);
        let lines = render(&headers, &rows);
        assert!(lines.lines().all(|line| length(line) <= columns_max), "{lines}");
        rows.remove(0)
    }

    #[test]
    fn a_table_that_is_too_wide_is_made_to_fit() {
        let agent = "4ex4si26u2saqzhkral-S0";
        let row = ["v1", agent, "1024.5", "and some more"];
        assert_eq!(fitted(row, 80), ["v1", "S0", "1024.5", "and some more"]);
        assert_eq!(fitted(row, 24), ["v1", "S0", "1024.5", "and …"]);
        let long = ["a-volume-with-a-long-name", agent, "1024.5", "and some more"];
        assert_eq!(fitted(long, 30), ["a-volume…", "S0", "1024.5", "and…"]);
    }
}
