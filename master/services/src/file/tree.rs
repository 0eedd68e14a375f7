//! Reads YAML, and therefore JSON, into a tree whose nodes know their lines. Scalars stay text, so
//! `007`, `1.10` and `no` reach an environment variable as they were written.

use std::collections::BTreeMap;

use serde_saphyr::granit_parser::{Event, Parser, ScanError, StrInput};

use super::{InvalidFile, quote};

/// Maximum nesting. The format itself needs five levels.
const DEPTH_MAX: usize = 8;

const MERGE_HINT: &str = "merge with `<<: *anchor`, or `<<: [*first, *second]`";

/// A value and the line, counted from 1, on which it starts.
#[derive(Debug, Clone)]
pub(super) struct Node {
    pub(super) line: usize,
    pub(super) value: Value,
    /// Whether it is a `|` block, whose lines are those of the file.
    keeps_lines: bool,
}

#[derive(Debug, Clone)]
pub(super) enum Value {
    /// An explicit `null`.
    Null,
    /// Nothing after a key, or an empty document.
    Omitted,
    Text(String),
    List(Vec<Node>),
    /// The entries in the order of the file. Their keys are distinct.
    Map(Vec<Entry>),
}

/// A key, its line and its value.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub(super) key: String,
    pub(super) line: usize,
    pub(super) node: Node,
}

impl Node {
    pub(super) const fn new(line: usize, value: Value) -> Self {
        Self { line, value, keeps_lines: false }
    }

    /// Returns the value of a key, or the item of a list whose index is `key`.
    pub(super) fn get(&self, key: &str) -> Option<&Self> {
        match &self.value {
            Value::Map(entries) => entries.iter().find(|it| it.key == key).map(|it| &it.node),
            Value::List(nodes) => nodes.get(key.parse::<usize>().ok()?),
            _ => None,
        }
    }

    pub(super) fn text(&self) -> Option<&str> {
        if let Value::Text(text) = &self.value { Some(text) } else { None }
    }

    /// Returns the place of a line of this text, or else that of the text's start.
    pub(super) fn line_in_file(&self, line: usize) -> usize {
        let Some(text) = self.text().filter(|_| self.keeps_lines) else { return self.line };
        // The parser locates a block at its first line that is not empty.
        self.line + line.saturating_sub(1 + text.lines().take_while(|it| it.is_empty()).count())
    }

    /// Returns the value at a path of keys, or the last one on the way that exists.
    pub(super) fn at(&self, path: &[String]) -> &Self {
        let [key, rest @ ..] = path else { return self };
        self.get(key).map_or(self, |it| it.at(rest))
    }

    /// Returns a lower bound of the bytes that it takes to write the node without aliases.
    fn size(&self) -> usize {
        1 + match &self.value {
            Value::Null | Value::Omitted => 0,
            Value::Text(text) => text.len(),
            Value::List(nodes) => nodes.iter().map(Self::size).sum(),
            Value::Map(entries) => entries.iter().map(|it| it.key.len() + it.node.size()).sum(),
        }
    }
}

/// Reads the documents of `text` that are not empty. There is at least one.
pub(super) fn documents(text: &str, copied_bytes_max: usize) -> Result<Vec<Node>, InvalidFile> {
    let parser = Parser::new_from_str(text);
    let mut reader =
        Reader { text, parser, anchors: BTreeMap::new(), copied_bytes: 0, copied_bytes_max };
    let mut roots = reader.list(0)?;
    roots.retain(|root| !matches!(root.value, Value::Null | Value::Omitted));
    if roots.is_empty() { Err(InvalidFile::whole("the definition is empty")) } else { Ok(roots) }
}

struct Reader<'a> {
    text: &'a str,
    parser: Parser<'a, StrInput<'a>>,
    anchors: BTreeMap<usize, Node>,
    /// The total size of the values that aliases have repeated.
    copied_bytes: usize,
    copied_bytes_max: usize,
}

impl Reader<'_> {
    /// Reads the next node. Returns `None` at the end of the enclosing collection or of the text.
    fn node(&mut self, depth: usize) -> Result<Option<Node>, InvalidFile> {
        while let Some(next) = self.parser.next() {
            let (event, span) = next.map_err(|error| syntax_error(self.text, &error))?;
            let line = span.start.line();
            if depth > DEPTH_MAX {
                let message = format!("values are nested more than {DEPTH_MAX} levels deep");
                return Err(InvalidFile::at(line, message));
            }
            let tag = event.tag().filter(|tag| !tag.is_yaml_core_schema_tag("str"));
            // yq writes merge keys as `!!merge <<`.
            if tag.is_some_and(|tag| tag.original() != "!!merge") {
                let message = "found a YAML tag; put a value that starts with ! in quotes";
                return Err(InvalidFile::at(line, message));
            }
            let keeps_lines = matches!(&event, Event::Scalar { style, .. } if style.is_literal());
            let anchor = event.anchor_id();
            let value = match event {
                Event::Scalar { value, style, .. } => match &*value {
                    _ if style.is_omitted() => Value::Omitted,
                    "" if style.is_plain() => Value::Omitted,
                    "~" | "null" | "Null" | "NULL" if style.is_plain() => Value::Null,
                    text => Value::Text(text.to_owned()),
                },
                Event::SequenceStart { .. } => Value::List(self.list(depth + 1)?),
                Event::MappingStart { .. } => Value::Map(self.map(depth + 1)?),
                Event::Alias { anchor_id, .. } => self.alias(anchor_id, line)?,
                Event::SequenceEnd { .. } | Event::MappingEnd { .. } => return Ok(None),
                _ => continue,
            };
            let node = Node { line, value, keeps_lines };
            if let Some(anchor) = anchor {
                self.anchors.insert(anchor, node.clone());
            }
            return Ok(Some(node));
        }
        Ok(None)
    }

    fn list(&mut self, depth: usize) -> Result<Vec<Node>, InvalidFile> {
        std::iter::from_fn(|| self.node(depth).transpose()).collect()
    }

    fn map(&mut self, depth: usize) -> Result<Vec<Entry>, InvalidFile> {
        let (mut entries, mut merged) = (Vec::new(), Vec::new());
        let mut lines = BTreeMap::new();
        while let Some(Node { line, value, .. }) = self.node(depth)? {
            let Value::Text(key) = value else {
                let message = "expected a key; put a value that starts with { or [ in quotes";
                return Err(InvalidFile::at(line, message));
            };
            if let Some(first) = lines.insert(key.clone(), line) {
                let hint = if key == "<<" { MERGE_HINT } else { "remove one of them" };
                let message = format!("the key {} is already on line {first}; {hint}", quote(&key));
                return Err(InvalidFile::at(line, message));
            }
            let anchors = self.anchors.len();
            let node = match self.node(depth)? {
                // The parser locates an omitted value at the token after it.
                None | Some(Node { value: Value::Omitted, .. }) => Node::new(line, Value::Omitted),
                Some(node) => node,
            };
            // As in Compose, a top-level `x-` key may exist only to define anchors.
            let is_extension = depth == 1 && key.starts_with("x-") && self.anchors.len() > anchors;
            if key == "<<" {
                merged = entries_to_merge(node)?;
            } else if !is_extension {
                entries.push(Entry { key, line, node });
            }
        }
        // The mapping's own keys win wherever they stand, and then the earlier of two merged ones.
        merged.retain(|it| lines.insert(it.key.clone(), it.line).is_none());
        entries.append(&mut merged);
        Ok(entries)
    }

    fn alias(&mut self, anchor: usize, line: usize) -> Result<Value, InvalidFile> {
        let node = self.anchors.get(&anchor);
        let node = node.ok_or_else(|| InvalidFile::at(line, "an alias refers to itself"))?;
        self.copied_bytes += node.size();
        if self.copied_bytes > self.copied_bytes_max {
            let message = format!("aliases repeat more than {} bytes", self.copied_bytes_max);
            return Err(InvalidFile::at(line, message));
        }
        Ok(node.value.clone())
    }
}

/// Returns the entries in the value of a merge key, which is a mapping or a list of them.
fn entries_to_merge(node: Node) -> Result<Vec<Entry>, InvalidFile> {
    let sources = if let Value::List(nodes) = node.value { nodes } else { vec![node] };
    let sources = sources.into_iter().map(|source| match source.value {
        Value::Map(entries) => Ok(entries),
        _ => Err(InvalidFile::at(source.line, format!("<<: expected a mapping; {MERGE_HINT}"))),
    });
    Ok(sources.collect::<Result<Vec<_>, _>>()?.concat())
}

/// Adds the usual cause to the parser's message. The parser often notices it one line late.
fn syntax_error(text: &str, error: &ScanError) -> InvalidFile {
    let line = error.marker().line();
    let suspects = (1..=line).zip(text.lines()).skip(line.saturating_sub(2));
    let hint = suspects.filter_map(|(number, source)| {
        let content = source.trim_start();
        let is_odd_space = |c: char| c.is_whitespace() && !c.is_ascii();
        Some(if source.contains(is_odd_space) {
            format!("line {number} has a space that is not ASCII; type it again")
        } else if source[..source.len() - content.len()].contains('\t') && number == line {
            "indent with spaces".to_owned()
        } else if content.starts_with("//") {
            format!("start the comment on line {number} with #")
        } else if content.starts_with("```") {
            "remove the Markdown fence".to_owned()
        } else if content.starts_with("command:") && number == line {
            "write `command: |` and put the command, indented, on the next line".to_owned()
        } else {
            return None;
        })
    });
    let hint = hint.last().map(|hint| format!("; {hint}")).unwrap_or_default();
    InvalidFile::at(line, format!("invalid YAML or JSON: {}{hint}", error.info()))
}
