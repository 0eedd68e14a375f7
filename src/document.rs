//! Reads a hand-written document in JSON, YAML or TOML.

use std::io;
use std::path::Path;

use edge::input;
use serde_json::Value;

/// Reads the text of a file, or of standard input for `-`.
pub(crate) fn text(path: &Path) -> Result<String, String> {
    let text =
        if path == Path::new("-") { input::read(io::stdin()) } else { input::read_file(path) };
    text.map_err(|error| error.to_string())
}

/// Reads and parses a document. Its extension gives the format, or else its first line does.
pub(crate) fn read(path: &Path) -> Result<Value, String> {
    parse(&text(path)?, &extension(path))
}

pub(crate) fn extension(path: &Path) -> String {
    path.extension().unwrap_or_default().to_string_lossy().to_lowercase()
}

/// Returns the extension that stands for a document's format.
pub(crate) fn format<'a>(text: &str, extension: &'a str) -> Result<&'a str, String> {
    let first_line = input::lines(text).next().ok_or("the input is empty")?;
    let is_assignment = first_line.split(':').next().is_some_and(|key| key.contains('='));
    Ok(match extension {
        "json" | "toml" | "yaml" | "yml" => extension,
        _ if first_line.starts_with('{') || first_line == "null" => "json",
        _ if first_line.starts_with("[[") || is_assignment => "toml",
        _ => "yaml",
    })
}

pub(crate) fn parse(text: &str, extension: &str) -> Result<Value, String> {
    match format(text, extension)? {
        "json" => {
            input::unique_keys::check(text.as_bytes())?;
            serde_json::from_str(text).map_err(|error| format!("invalid JSON: {error}"))
        }
        "toml" => serde_json::to_value(toml(text)?).map_err(|error| error.to_string()),
        _ => yaml(text),
    }
}

/// Parses TOML. The error names the line.
pub(crate) fn toml(text: &str) -> Result<toml::Table, String> {
    text.parse::<toml::Table>().map_err(|error| {
        let line = input::line_at(text.as_bytes(), error.span().map_or(0, |span| span.start));
        format!("line {line} is not valid TOML: {}", error.message())
    })
}

fn yaml(text: &str) -> Result<Value, String> {
    // Many operations may share one anchor. Other limits bound what the aliases expand to.
    let options = serde_saphyr::options! {
        budget: serde_saphyr::budget! { enforce_alias_anchor_ratio: false },
    };
    let mut documents =
        serde_saphyr::from_str_multiple_with_options::<Value, Vec<Value>>(text, options)
            .map_err(|error| format!("invalid YAML: {}", error.original_error()))?;
    documents.retain(|document| !document.is_null());
    match <[Value; 1]>::try_from(documents) {
        Ok([document]) => Ok(document),
        Err(all) if all.is_empty() => Err("the input is empty".to_owned()),
        Err(all) => Err(format!(
            "found {} YAML documents, separated by '---'; merge them into one",
            all.len()
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_is_detected() {
        for text in [r#"{"a": "b=c"}"#, "# note\na: b=c", "---\na: b=c\n---\n", "a = 'b=c'"] {
            assert_eq!(parse(text, ""), Ok(serde_json::json!({"a": "b=c"})), "{text}");
        }
    }

    #[test]
    fn aliases_are_limited_by_what_they_expand_to() {
        let many = format!("- &a {{role: db}}\n{}", "- *a\n".repeat(1_000));
        assert_eq!(parse(&many, "yaml").unwrap()[1_000]["role"], "db");
        let level = |it| format!("- &a{} [{}]\n", it + 1, format!("*a{it}, ").repeat(10));
        let nested = format!("- &a0 x\n{}", (0..12).map(level).collect::<String>());
        assert!(parse(&nested, "yaml").unwrap_err().starts_with("invalid YAML"));
    }

    #[test]
    fn errors_name_the_cause() {
        for (text, cause) in [
            ("a: 1\n---\na: 2", "found 2 YAML documents"),
            ("a=1\nb=2\na=3", "line 3 is not valid TOML"),
            (r#"{"a": [{"rule": 1, "rule": 2}]}"#, "duplicate key 'rule'"),
            ("a:\n- rule: 1\n  rule: 2", "duplicate"),
            ("{a", "invalid JSON"),
            ("---\n", "empty"),
            ("", "empty"),
        ] {
            assert!(parse(text, "").unwrap_err().contains(cause), "{text}");
        }
    }
}
