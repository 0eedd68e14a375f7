//! Rewrites a template so that minijinja's fuel bounds all its work and memory.
//!
//! Fuel alone does not. Lists share their items, so forty times `{% set a = [a, a] %}` or a few
//! nested `[1] * 9999` cheaply build a value that takes years to compare or print. The compiler
//! also recurses once for each operator and `elif`. So each read of a variable goes through
//! [`READ`], which charges its full size, each operand of `*` through [`FACTOR`], which refuses
//! lists, and tags are limited in size. The lines stay as they are.

use std::mem::take;

/// The function that wraps each read of a variable.
pub(super) const READ: &str = "_read";
/// The filter on each operand of `*`.
pub(super) const FACTOR: &str = "_factor";

const TAG_BYTES_MAX: usize = 1024;
const TAG_TOKENS_MAX: usize = 160;
/// Maximum nesting of brackets in a tag.
const BRACKETS_MAX: usize = 8;
/// Maximum nesting of `if`, `for` and `set` blocks, where each `elif` is a further level.
const BLOCKS_MAX: usize = 32;

const KEYWORDS: [&str; 8] = ["and", "or", "not", "in", "is", "if", "else", "recursive"];

/// A template that is safe to compile.
#[derive(Default)]
pub(super) struct Guarded {
    pub(super) source: String,
    /// Each variable that it reads, with its attributes, and the line of its tag.
    pub(super) reads: Vec<(usize, String)>,
    /// The levels of each open block.
    blocks: Vec<usize>,
}

/// A token with the white space before it.
#[derive(Clone, Copy)]
struct Token<'a> {
    space: &'a str,
    text: &'a str,
}

/// Returns the rewritten template, or the line and text of an error.
pub(super) fn guard(mut rest: &str) -> Result<Guarded, (usize, String)> {
    let (mut guarded, mut line) = (Guarded::default(), 1);
    let is_opening = |pair: &[u8]| matches!(pair, [b'{', b'{' | b'%' | b'#']);
    while let Some(start) = rest.as_bytes().windows(2).position(is_opening) {
        let (text, tag) = rest.split_at(start);
        guarded.source.push_str(text);
        line += text.matches('\n').count();
        rest = guarded.tag(tag, line).map_err(|message| (line, message))?;
        line += tag[..tag.len() - rest.len()].matches('\n').count();
    }
    guarded.source.push_str(rest);
    Ok(guarded)
}

impl Guarded {
    fn copy<'a>(&mut self, text: &'a str, bytes: usize) -> &'a str {
        self.source.push_str(&text[..bytes]);
        &text[bytes..]
    }

    /// Adds the tag at the start of `text`, and returns the text after it.
    fn tag<'a>(&mut self, text: &'a str, line: usize) -> Result<&'a str, String> {
        if let Some(comment) = text.strip_prefix("{#") {
            let hint = "'{#' starts a comment that has no '#}'; put such text in {% raw %}";
            return Ok(self.copy(text, comment.find("#}").ok_or(hint)? + 4));
        }
        let is_statement = text.starts_with("{%");
        let inside = self.copy(text, 2 + usize::from(text[2..].starts_with(['-', '+'])));
        let (tokens, rest) = tokens(inside, if is_statement { "%}" } else { "}}" })?;
        let (head, expression) =
            tokens.split_at(if is_statement { self.head(&tokens)? } else { 0 });
        self.source.extend(head.iter().flat_map(|it| [it.space, it.text]));
        self.expression(expression, line)?;
        if is_statement && tokens[0].text == "raw" {
            return Ok(self.copy(rest, raw_bytes(rest).ok_or("expected {% endraw %}")?));
        }
        Ok(rest)
    }

    /// Returns the number of tokens before a statement's expression.
    fn head(&mut self, tokens: &[Token<'_>]) -> Result<usize, String> {
        let statement = tokens[0].text;
        match statement {
            "set" if tokens.iter().any(|it| it.text == "=") => {}
            "else" | "raw" => {}
            "if" | "for" | "set" => self.blocks.push(1),
            "elif" => self.blocks.last_mut().into_iter().for_each(|levels| *levels += 1),
            "endif" | "endfor" | "endset" => {
                self.blocks.truncate(self.blocks.len().saturating_sub(1))
            }
            _ => return Err(format!("unknown statement '{statement}'; use if, for, set or raw")),
        }
        if self.blocks.iter().sum::<usize>() > BLOCKS_MAX {
            return Err(format!("more than {BLOCKS_MAX} blocks and elif branches are nested"));
        }
        if !["for", "set"].contains(&statement) {
            return Ok(1);
        }
        // A variable with the name of a keyword would be read without a charge.
        for (index, pair) in tokens[1..].as_chunks::<2>().0.iter().enumerate() {
            let next = 2 * index + 2;
            match pair[1].text {
                _ if !is_name(pair[0].text) || KEYWORDS.contains(&pair[0].text) => break,
                "," => {}
                "in" | "=" => return Ok(next),
                _ if next + 1 == tokens.len() => return Ok(next),
                _ => break,
            }
        }
        Err("expected `for NAME in LIST` or `set NAME = VALUE`".to_owned())
    }

    fn expression(&mut self, tokens: &[Token<'_>], line: usize) -> Result<(), String> {
        let text_at = |index: usize| tokens.get(index).map_or("", |it| it.text);
        // For each open bracket, whether the right operand of a `*` is being read, and whether
        // the current item has a colon.
        let (mut outer, mut is_factor, mut has_colon) = (Vec::new(), false, false);
        let mut follows_operand = false;
        for (index, &Token { space, text }) in tokens.iter().enumerate() {
            let before = [2, 1].map(|back| text_at(index.wrapping_sub(back)));
            let ends_operand = follows_operand && ![".", "|", "(", "["].contains(&text);
            if ends_operand && (is_factor || text == "*") {
                if text == "is" {
                    return Err("put the product before 'is' in parentheses".to_owned());
                }
                self.source.extend(["|", FACTOR, " "]);
                is_factor = text == "*";
            }
            match text {
                "(" | "[" | "{" => outer.push((take(&mut is_factor), take(&mut has_colon))),
                ")" | "]" | "}" => (is_factor, has_colon) = outer.pop().unwrap_or_default(),
                // minijinja panics on some negative steps.
                ":" if has_colon => {
                    return Err("a slice cannot have a step; use reverse".to_owned());
                }
                ":" | "," => has_colon = text == ":",
                _ => {}
            }
            let is_member = matches!(before, [_, "." | "|" | "is"] | ["is", "not"]);
            let is_keyword = KEYWORDS.contains(&text) && before[1] != ".";
            let next = text_at(index + 1);
            // The only methods are those of `loop`, which can panic or make it contain itself.
            if (before[1], next) == (".", "(") {
                return Err(format!(
                    "methods are not supported; use a filter in place of .{text}()"
                ));
            }
            if is_name(text) && !is_member && !is_keyword && !["(", "="].contains(&next) {
                self.source.extend([space, READ, "(", text, ")"]);
                let path = tokens[index + 1..]
                    .as_chunks::<2>()
                    .0
                    .iter()
                    .take_while(|it| it[0].text == ".");
                let path: String = path.flatten().map(|it| it.text).collect();
                self.reads.push((line, format!("{text}{path}")));
            } else {
                self.source.extend([space, text]);
            }
            follows_operand = !is_keyword && text.ends_with(|c| is_word(c) || ")]}'\"".contains(c));
        }
        Ok(())
    }
}

const fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

fn is_name(text: &str) -> bool {
    text.starts_with(|c: char| is_word(c) && !c.is_ascii_digit())
}

/// Returns the tokens of a tag, of which the last is its `end`, and the text after it.
fn tokens<'a>(tag: &'a str, end: &str) -> Result<(Vec<Token<'a>>, &'a str), String> {
    let (mut tokens, mut rest, mut depth) = (Vec::<Token<'a>>::new(), tag, 0_usize);
    let unclosed = || format!("syntax error: a quote, a bracket or the closing '{end}' is missing");
    loop {
        let (space, next) = rest.split_at(rest.len() - rest.trim_start().len());
        let marker = usize::from(next.starts_with(['-', '+']));
        let is_end = depth == 0 && next[marker..].starts_with(end);
        let bytes =
            if is_end { marker + end.len() } else { token_bytes(next).ok_or_else(unclosed)? };
        let text = &next[..bytes];
        rest = &next[bytes..];
        // minijinja reads `1.` as a number, and `1if` as two tokens.
        let is_digit = |c: char| c.is_ascii_digit();
        let is_fraction =
            matches!(tokens[..], [.., a, b] if a.text.starts_with(is_digit) && b.text == ".");
        match text {
            _ if (is_fraction || text.starts_with(is_digit)) && !text.chars().all(is_digit) => {
                return Err("write a number as 12 or 1.5, and an index as [0]".to_owned());
            }
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" => depth = depth.checked_sub(1).ok_or_else(unclosed)?,
            READ => return Err(format!("the name {READ} is reserved")),
            _ => {}
        }
        tokens.push(Token { space, text });
        if tokens.len() > TAG_TOKENS_MAX
            || tag.len() - rest.len() > TAG_BYTES_MAX
            || depth > BRACKETS_MAX
        {
            return Err(format!(
                "a tag exceeds the limit of {TAG_BYTES_MAX} bytes, {TAG_TOKENS_MAX} tokens or \
                 {BRACKETS_MAX} nested brackets; close it with '{end}', or split it with set"
            ));
        }
        if is_end {
            return Ok((tokens, rest));
        }
    }
}

fn token_bytes(text: &str) -> Option<usize> {
    match text.chars().next()? {
        quote @ ('"' | '\'') => {
            let mut is_escaped = false;
            let is_closing = |c: char| {
                let was_escaped = is_escaped;
                is_escaped = !was_escaped && c == '\\';
                !was_escaped && c == quote
            };
            Some(text[1..].find(is_closing)? + 2)
        }
        first if is_word(first) => text.find(|c| !is_word(c)),
        _ if text.starts_with("**") || text.starts_with("==") => Some(2),
        other => Some(other.len_utf8()),
    }
}

/// Returns the length of a raw block's text and end tag. The first `endraw` must be that tag, so
/// that minijinja cannot see another end.
fn raw_bytes(text: &str) -> Option<usize> {
    let (before, after) = text.split_once("endraw")?;
    let (before, after) = (before.trim_end_matches(' '), after.trim_start_matches(' '));
    before.strip_suffix(['-', '+']).unwrap_or(before).strip_suffix("{%")?;
    Some(text.len() - after.strip_prefix(['-', '+']).unwrap_or(after).strip_prefix("%}")?.len())
}
