//! The one editor of configuration files.
//!
//! A caller states the value that it wants at a path. The editor finds the first difference to the
//! text, changes only those bytes, and parses the text again, until no difference is left. To turn
//! `a = { x = '1', y = 2 } # note` into `{ x = "1", y = 3 }`, it replaces the single character `2`.
//!
//! The file is never printed from a syntax tree, because that changes line ends, the quotes of keys
//! and the order of dotted keys.

mod difference;
mod layout;
mod lines;
mod sequence;

use evenkeel_config::edit::EditError;
use toml_edit::{Document, DocumentMut, InlineTable, Item, Value};

use self::difference::{Change, Comparison, is_same};
use self::layout::Layout;

/// Each change parses the file. After this many, a list that still differs is replaced as a whole.
const MAX_SINGLE_CHANGES: usize = 100;
const MAX_CHANGES: usize = 2_000;

/// A part of the path to a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    Key(String),
    Index(usize),
}

impl From<&str> for Step {
    fn from(name: &str) -> Self {
        Self::Key(name.to_owned())
    }
}

/// The table at `path`, in whichever style it is written.
pub(super) fn read(text: &str, path: &[Step]) -> Result<Option<InlineTable>, EditError> {
    let document: DocumentMut = text.parse().map_err(|error| syntax_error(&error))?;
    match item_at(document.as_item(), path).map(value_of) {
        Some(Value::InlineTable(table)) => Ok(Some(table)),
        _ => Ok(None),
    }
}

/// Whether a list in the table at `path` is written as `[[…]]` sections.
pub(super) fn has_sections(text: &str, path: &[Step], name: &str) -> bool {
    let Ok(document) = Document::parse(text) else { return false };
    item_at(document.as_item(), &child(path, name.into())).is_some_and(Item::is_array_of_tables)
}

/// Returns the text with this table at `path`; `None` removes the table.
pub(super) fn write(
    text: &str,
    path: &[Step],
    wanted: Option<InlineTable>,
) -> Result<String, EditError> {
    let wanted = wanted.map(Value::InlineTable);
    let before = Document::parse(text).map_err(|error| syntax_error(&error))?;

    let mut text = text.to_owned();
    for count in 0..MAX_CHANGES {
        let document = Document::parse(text.as_str()).map_err(|_| EditError::Layout)?;
        let root = document.as_item();

        let comparison = Comparison { replaces_lists: count >= MAX_SINGLE_CHANGES };
        let change = match (item_at(root, path).map(value_of), &wanted) {
            (Some(current), Some(wanted)) => comparison.first_change(path, &current, wanted),
            (Some(_), None) => Some(Change::Remove(path.to_vec())),
            (None, Some(_)) => Some(Change::AddTable(path.to_vec())),
            (None, None) => None,
        };

        let Some(change) = change else {
            let is_rest_kept = is_same(&outside(before.as_item(), path), &outside(root, path));
            return if is_rest_kept { Ok(text) } else { Err(EditError::Layout) };
        };
        text = Layout::new(&text, root, path).apply(&change).ok_or(EditError::Layout)?;
    }
    Err(EditError::Layout)
}

fn syntax_error(error: &toml_edit::TomlError) -> EditError {
    EditError::Syntax(error.message().to_owned())
}

fn item_at<'d>(root: &'d Item, path: &[Step]) -> Option<&'d Item> {
    path.iter().try_fold(root, |item, step| match step {
        Step::Key(name) => item.get(name),
        Step::Index(index) => item.get(index),
    })
}

fn child(path: &[Step], step: Step) -> Vec<Step> {
    [path, &[step]].concat()
}

fn elements(list: &Item) -> impl Iterator<Item = &Item> {
    (0..usize::MAX).map_while(|index| list.get(index))
}

/// The content of an item, without its layout and its comments.
pub(super) fn value_of(item: &Item) -> Value {
    if let Some(table) = item.as_table_like() {
        return table.iter().map(|(name, member)| (name, value_of(member))).collect();
    }

    match item.as_value() {
        Some(single) if !single.is_array() => {
            let mut single = single.clone();
            single.decor_mut().clear();
            single
        }
        _ => elements(item).map(value_of).collect(),
    }
}

/// The content of a file without the site, pool or listener that `path` begins with.
fn outside(root: &Item, path: &[Step]) -> Value {
    let mut file = value_of(root);
    if let (Some(file), [Step::Key(kind), Step::Key(name), ..]) = (file.as_inline_table_mut(), path)
        && let Some(all) = file.get_or_insert(kind, InlineTable::new()).as_inline_table_mut()
    {
        all.remove(name);
    }
    file
}
