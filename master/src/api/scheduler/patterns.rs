//! Bounds the time that the leader spends compiling a framework's regular expressions.
//!
//! Their number and length are limited when the call is decoded. That is not enough for
//! case-insensitive ones: case folding visits every code point of a class, so the eleven bytes of
//! `(?i)\p{Any}` take about 10 ms. This module counts such classes on the syntax tree.

use std::convert::Infallible;

use proto::mesos::v1::scheduler::OfferConstraints;
use proto::mesos::v1::scheduler::attribute_constraint::predicate::Predicate;
use regex_syntax::ast::parse::Parser;
use regex_syntax::ast::{self, Ast, ClassSetBinaryOp, ClassSetItem, Flag, Flags, Visitor};

/// Case-insensitive Unicode classes in all patterns of a framework.
const FOLDED_CLASSES_MAX: usize = 32;

/// Refuses constraints that would take long to compile.
pub(super) fn check(constraints: &OfferConstraints) -> Result<(), String> {
    let groups = constraints.role_constraints.values().flat_map(|role| &role.groups);
    let all = groups.flat_map(|group| &group.attribute_constraints);
    let patterns = all.filter_map(|constraint| match constraint.predicate.predicate.as_ref()? {
        Predicate::TextMatches(text) => Some(&text.regex),
        Predicate::TextNotMatches(text) => Some(&text.regex),
        Predicate::Exists(_)
        | Predicate::NotExists(_)
        | Predicate::TextEquals(_)
        | Predicate::TextNotEquals(_) => None,
    });
    match patterns.map(|pattern| folded_classes(pattern)).sum::<usize>() {
        0..=FOLDED_CLASSES_MAX => Ok(()),
        found => Err(format!(
            "Found {found} Unicode classes in case-insensitive regular expressions; the limit is \
             {FOLDED_CLASSES_MAX}. Use ASCII classes such as [a-z0-9_], or remove (?i)"
        )),
    }
}

/// An upper bound on how often compiling the pattern case-folds a class beyond ASCII.
fn folded_classes(pattern: &str) -> usize {
    // A syntax error is reported when the pattern is compiled.
    let Ok(tree) = Parser::new().parse(pattern) else { return 0 };
    let Ok(count) = ast::visit(&tree, Counter::default());
    count
}

#[derive(Default)]
struct Counter {
    ignores_case: bool,
    /// Whether any class reaches beyond ASCII. Every class that encloses it is then slow as well.
    has_unicode: bool,
    classes: usize,
}

impl Counter {
    fn note_flags(&mut self, flags: &Flags) {
        self.ignores_case |= flags.flag_state(Flag::CaseInsensitive) == Some(true);
    }

    const fn note_class(&mut self, is_unicode: bool) {
        self.classes += 1;
        self.has_unicode |= is_unicode;
    }
}

impl Visitor for Counter {
    type Output = usize;
    type Err = Infallible;

    fn finish(self) -> Result<usize, Infallible> {
        Ok(if self.ignores_case && self.has_unicode { self.classes } else { 0 })
    }

    fn visit_pre(&mut self, node: &Ast) -> Result<(), Infallible> {
        match node {
            Ast::Flags(set) => self.note_flags(&set.flags),
            Ast::Group(group) => group.flags().into_iter().for_each(|it| self.note_flags(it)),
            Ast::ClassUnicode(_) => self.note_class(true),
            // The outermost class is folded before it is negated.
            Ast::ClassBracketed(_) => self.note_class(false),
            _ => {}
        }
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), Infallible> {
        match item {
            ClassSetItem::Unicode(_) => self.note_class(true),
            ClassSetItem::Bracketed(class) => self.note_class(class.negated),
            ClassSetItem::Perl(_) => self.has_unicode = true,
            ClassSetItem::Ascii(class) => self.has_unicode |= class.negated,
            ClassSetItem::Range(range) => self.has_unicode |= !range.end.c.is_ascii(),
            ClassSetItem::Empty(_) | ClassSetItem::Literal(_) | ClassSetItem::Union(_) => {}
        }
        Ok(())
    }

    fn visit_class_set_binary_op_pre(&mut self, _: &ClassSetBinaryOp) -> Result<(), Infallible> {
        // Both operands are folded.
        self.classes += 2;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_case_insensitive_unicode_classes_count() {
        for (pattern, classes) in [
            (r"[\w-]+\p{Any}", 0),
            (r"(?i)rack-[a-z0-9]+[^x]\w", 0),
            (r"(?-i)\p{Any}", 0),
            (r"(?i)[", 0),
            (r"(?i)\p{Any}{0}\pL", 2),
            (r"(?i:[\w-]+)", 1),
            (r"(?i)[\x00-\x{10FFFF}]", 1),
            (r"(?i)[[:^alpha:]]", 1),
            (r"(?i)[[[^a]b]c]", 3),
            (r"(?i)[\S&&\D]", 3),
        ] {
            assert_eq!(folded_classes(pattern), classes, "{pattern}");
        }
    }
}
