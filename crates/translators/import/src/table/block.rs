//! A table as it is written, with the comments that quote the original.

use std::ops::Range;
use std::rc::Rc;

use evenkeel_config::Value;

use super::{Entry, Key, Table};
use crate::statement::{Line, Status};
use crate::values::inline_table;

/// The directives that say where in the original a table comes from.
const PLACES: &str = "location, if, handle*, server_name";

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
    pub(crate) header: Header,
    /// The first keys, which no line of the original accounts for, and which stay in this block.
    pub(crate) leading: Vec<Item>,
    pub(crate) items: Vec<Item>,
    /// The names of the snippets that have its other keys.
    pub(crate) snippets: Vec<String>,
    pub(crate) origin: Origin,
    /// A line that it comes from.
    pub(crate) line: Option<Line>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Header {
    #[default]
    None,
    Table(Key),
    /// A route of the listener with this name.
    Route(String),
    Site(String),
    SiteRoute(String),
}

/// A key with its value.
#[derive(Debug, Clone)]
pub(crate) struct Item {
    pub(crate) key: Key,
    pub(crate) value: Value,
    pub(crate) comment: Option<String>,
    /// For a list that has a row for each element: the comment of each row.
    pub(crate) row_comments: Option<Vec<Option<String>>>,
    /// The line that the item comes from. A [list of tables](Self::of_tables) has one for each.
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

impl Item {
    pub(crate) fn new(key: impl Into<Key>, value: impl Into<Value>) -> Self {
        let key = key.into();
        Self { key, value: value.into(), comment: None, row_comments: None, lines: Vec::new() }
    }

    /// A list of targets or certificates. An element with only its main key is written as that value.
    pub(crate) fn of_tables(path: &'static str, tables: &[Table], style: Style) -> Self {
        let mut item = Self::rows(path);
        for table in tables {
            let element = match &table.entries[..] {
                [only] if [key!("address"), key!("cert")].contains(&only.key.path) => {
                    only.value.clone()
                }
                all => inline_table(all.iter().map(|one| (one.key.path, one.value.clone()))).into(),
            };
            item.push_row(element, table.row_comment(style));
            item.lines.extend(table.source().cloned());
        }
        item
    }

    /// An empty list whose elements each get a row.
    pub(super) fn rows(path: &'static str) -> Self {
        Self { row_comments: Some(Vec::new()), ..Self::new(path, Vec::<Value>::new()) }
    }

    pub(super) fn push_row(&mut self, element: Value, comment: Option<String>) {
        self.value.push(element);
        self.row_comments.get_or_insert_default().push(comment);
    }
}

impl Table {
    pub(crate) fn block(&self, header: Header, style: Style) -> Block {
        let mut block = Block { header, ..Block::default() };
        block.line = self.lines.last().or(self.source()).cloned();

        let mut last_quoted = None;
        if style == Style::Annotated {
            block.comments.extend(self.lines.iter().map(|line| line.cite()));
            last_quoted = self.lines.last();
        } else if let Some(place) = self.lines.iter().rfind(|line| line.is(PLACES)) {
            block.comments.push(place.quote());
        }

        for Entry { key, value, line } in &self.entries {
            if key.is_in_header_list() {
                continue;
            }
            let mut item = Item::new(key.clone(), value.clone());
            if last_quoted.is_none_or(|last| !Rc::ptr_eq(last, line)) {
                item.comment = style.comment([line]);
            }
            last_quoted = Some(line);
            item.lines.push(line.clone());
            block.items.push(item);
        }

        block.items.extend(self.header_lists(style));
        block
    }

    /// The comment beside the table as an element of a list.
    pub(super) fn row_comment(&self, style: Style) -> Option<String> {
        let mut all = Self::default();
        all.cite_all(self);
        style.comment(&all.lines)
    }
}
