//! A file of several services, and the errors that are found after parsing, with their lines.

use master_leader::state::services::definition::Definition;

use super::tree::{Entry, Node, Value};
use super::{InvalidFile, definition, excerpt, roots};
use crate::template::{TemplateError, trial};

/// Maximum number of services in one file.
const SERVICES_MAX: usize = 16;

/// A definition, with the lines of its file if it has one.
#[derive(Debug)]
pub struct Document {
    /// The definition.
    pub definition: Definition,
    root: Option<Node>,
}

impl From<Definition> for Document {
    fn from(definition: Definition) -> Self {
        Self { definition, root: None }
    }
}

impl Document {
    fn error(&self, key: &str, message: &str) -> InvalidFile {
        let line = self.root.as_ref().and_then(|root| root.get(key)).map(|it| it.line);
        InvalidFile { line, message: format!("{key}: {message}") }
    }

    /// Renders the templates with sample addresses. `find` returns the present definition of a
    /// service.
    ///
    /// # Errors
    /// Reports the first template that fails.
    pub fn try_templates<'a>(
        &self,
        find: &dyn Fn(&str) -> Option<&'a Definition>,
    ) -> Result<(), InvalidFile> {
        trial::run(&self.definition, find).map_err(|TemplateError { path, line, message }| {
            let node = self.root.as_ref().and_then(|root| root.at(&path).get("template"));
            let place = excerpt(&path.join("."));
            InvalidFile {
                line: node.map(|it| it.line_in_file(line)),
                message: format!("{place}: {message} (line {line} of the template)"),
            }
        })
    }
}

/// Parses a file of one or more YAML documents. A service follows those in its `after`, and
/// otherwise keeps its place. `role` is for the services that name none.
///
/// # Errors
/// Reports the first error.
pub fn parse_all(text: &str, role: Option<&str>) -> Result<Vec<Document>, InvalidFile> {
    let mut rest: Vec<Document> = Vec::new();
    for mut root in roots(text)? {
        if rest.len() == SERVICES_MAX {
            let message = format!("a file has at most {SERVICES_MAX} services; split it here");
            return Err(InvalidFile::at(root.line, message));
        }
        if let Some(role) = role.filter(|_| root.get("role").is_none())
            && let Value::Map(entries) = &mut root.value
        {
            let node = Node::new(root.line, Value::Text(role.to_owned()));
            entries.push(Entry { key: "role".to_owned(), line: root.line, node });
        }
        let document = Document { definition: definition(&mut root)?, root: Some(root) };
        let name = &document.definition.name;
        if rest.iter().any(|it| it.definition.name == *name) {
            return Err(
                document.error("name", &format!("the file already has a service named '{name}'"))
            );
        }
        rest.push(document);
    }
    let mut sorted = Vec::new();
    while !rest.is_empty() {
        // Follow `after` until a service waits for none of the rest.
        let (mut path, mut last) = (vec![0], 0);
        while let Some(next) =
            rest.iter().position(|it| rest[last].definition.after.contains(&it.definition.name))
        {
            if let Some(start) = path.iter().position(|it| *it == next) {
                let cycle = path[start..].iter().chain([&next]);
                let names: Vec<&str> = cycle.map(|it| rest[*it].definition.name.as_str()).collect();
                let message = format!("{} is a cycle; remove one of its steps", names.join(" -> "));
                return Err(rest[last].error("after", &message));
            }
            path.push(next);
            last = next;
        }
        sorted.push(rest.remove(last));
    }
    Ok(sorted)
}
