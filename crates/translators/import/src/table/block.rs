//! A table as it is written, with the comments that quote the original.

use std::fmt::Write;
use std::ops::Range;
use std::rc::Rc;

use super::{KeyValue, REPLACEMENT, STATUS_SIDES, Table};
use crate::statement::{Line, Status};
use crate::values::{list, text};

/// How much of the original a text quotes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Style {
    /// Every line, beside its translation.
    Annotated,
    /// Only where a table comes from. Shared keys are written once.
    Brief,
}

/// A table as it is written.
#[derive(Debug, Clone, Default)]
pub(crate) struct Block {
    pub(crate) comments: Vec<String>,
    /// Its header, and any keys that no line of the original accounts for.
    pub(crate) head: String,
    pub(crate) items: Vec<Item>,
    /// The names of the snippets that have its other keys.
    pub(crate) snippets: Vec<String>,
    pub(crate) origin: Origin,
    /// A line that it comes from.
    pub(crate) line: Option<Line>,
}

/// A key with its value.
#[derive(Debug, Clone, Default)]
pub(crate) struct Item {
    pub(crate) key: String,
    pub(crate) value: String,
    pub(crate) comment: Option<String>,
    /// The line that it comes from. A [list](commented_list) has one for each element.
    pub(crate) lines: Vec<Line>,
}

/// The part of the draft that a block stands for, by its name or its positions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Origin {
    #[default]
    Other,
    Process,
    Listener,
    Pool(String),
    Site {
        listener: usize,
        site: usize,
    },
    Routes {
        listener: usize,
        site: Option<usize>,
        routes: Range<usize>,
    },
}

impl Style {
    /// The comment beside a value that comes from these lines.
    pub(crate) fn comment<'l>(self, lines: impl IntoIterator<Item = &'l Line>) -> Option<String> {
        let lines = lines.into_iter();
        let quotes: Vec<_> = match self {
            Self::Annotated => lines.map(|line| line.cite()).collect(),
            Self::Brief => {
                let closed = lines.filter(|line| line.has_note(Status::Closed));
                closed.map(|line| format!("closed: {}", line.quote())).collect()
            }
        };
        (!quotes.is_empty()).then(|| quotes.join("; "))
    }
}

impl Block {
    pub(crate) fn text(&self) -> String {
        let mut out = "\n".to_owned();
        for comment in &self.comments {
            let _ = writeln!(out, "# {comment}");
        }
        out.push_str(&self.head);

        for Item { key, value, comment, .. } in &self.items {
            out.push_str(&commented(&format!("{key} = {value}"), comment.as_deref()));
        }
        if !self.snippets.is_empty() {
            let _ = writeln!(out, "snippets = {}", list(&self.snippets));
        }
        out
    }
}

impl Table {
    /// As an element of a list, with its comment.
    pub(crate) fn element(&self, style: Style) -> (String, Option<String>) {
        let mut all = Self::default();
        all.cite_all(self);

        let pairs: Vec<_> =
            self.entries.iter().map(|entry| format!("{} = {}", entry.key, entry.value)).collect();
        let value = match &self.entries[..] {
            [only] if matches!(&*only.key, "address" | "cert") => only.value.clone(),
            _ => format!("{{ {} }}", pairs.join(", ")),
        };
        (value, style.comment(&all.lines))
    }

    /// As it is written below its `head`.
    pub(crate) fn block(&self, head: String, style: Style) -> Block {
        let comments = match style {
            Style::Annotated => self.lines.iter().map(|line| line.cite()).collect(),
            Style::Brief => {
                let place =
                    self.lines.iter().rfind(|line| line.is("location, if, handle*, server_name"));
                Vec::from_iter(place.map(|line| line.quote()))
            }
        };

        let mut items = Vec::new();
        let mut last = self.lines.last().filter(|_| style == Style::Annotated);
        let is_listed = |key: &str| {
            key.starts_with("headers.")
                && !matches!(key.split('.').nth(1), Some("request" | "response"))
        };
        for KeyValue { key, value, line } in self.entries.iter().filter(|own| !is_listed(&own.key))
        {
            let is_repeated = last.replace(line).is_some_and(|last| Rc::ptr_eq(last, line));
            let comment = style.comment((!is_repeated).then_some(line));
            items.push(Item {
                key: key.clone(),
                value: value.clone(),
                comment,
                lines: vec![line.clone()],
            });
        }

        for side in ["request", "response"] {
            let of_side = self.removed.iter().filter(|(of, ..)| *of == side);
            let (names, lines): (Vec<_>, Vec<_>) =
                of_side.map(|(_, name, line)| (name, line)).unzip();
            if !names.is_empty() {
                let key = format!("headers.{side}.remove");
                let comment = style.comment(lines);
                items.push(Item { key, value: list(names), comment, ..Item::default() });
            }
        }

        items.extend(self.header_lists(style));
        let line = self.lines.last().or(self.source()).cloned();
        Block { comments, head, items, line, ..Block::default() }
    }

    fn header_lists(&self, style: Style) -> impl Iterator<Item = Item> {
        let replacements = self.part(&[REPLACEMENT]).entries.into_iter();
        let replace: Vec<_> =
            replacements.map(|entry| (entry.value, style.comment([&entry.line]))).collect();

        let mut by_status = Vec::new();
        for (side, statuses, from_target) in STATUS_SIDES {
            let beginning = format!("headers.{side}.");
            let mut element = Self::default();
            for KeyValue { key, value, line } in self.part(&[&beginning]).entries {
                if element.entries.is_empty() {
                    element.set("status", text(statuses), &line);
                    from_target.iter().for_each(|is| element.set("from_target", is, &line));
                }
                element.set(&key[beginning.len()..], value, &line);
            }
            by_status.extend(element.has("").then(|| element.element(style)));
        }

        let lists = [("replace", replace), ("by_status", by_status)];
        lists.into_iter().filter(|(_, elements)| !elements.is_empty()).map(|(key, elements)| Item {
            key: format!("headers.response.{key}"),
            value: commented_list(&elements),
            ..Item::default()
        })
    }
}

/// A list whose elements may have comments.
pub(crate) fn commented_list(elements: &[(String, Option<String>)]) -> String {
    match elements {
        [(only, None)] => format!("[{only}]"),
        _ => {
            let line = |(value, comment): &(String, Option<String>)| {
                commented(&format!("  {value},"), comment.as_deref())
            };
            format!("[\n{}]", elements.iter().map(line).collect::<String>())
        }
    }
}

fn commented(toml: &str, comment: Option<&str>) -> String {
    match comment {
        Some(comment) => format!("{toml:<46}  # {comment}\n"),
        None => format!("{toml}\n"),
    }
}
