//! Where the values of a file are written, and how a change is made there.
//!
//! A table has three spellings: a section under a header, an inline table, and dotted keys. Only the
//! first two are blocks of text. So each value belongs to the nearest block around it: in `[pool.a]`,
//! `health.path = "/"` is an entry of the block `pool.a`, with the path `pool.a.health.path`.

use std::ops::Range;

use toml_edit::{InlineTable, Item, Key, Value};

use super::difference::Change;
use super::lines::Lines;
use super::sequence::Sequence;
use super::{Step, child, elements};

pub(super) struct Layout<'t> {
    lines: Lines<'t>,
    /// In the order of the text. The first block has the keys before the first header.
    blocks: Vec<Block>,
}

struct Block {
    path: Vec<Step>,
    /// The block is a list or an inline table, and not a section.
    is_inline: bool,
    /// The position of the opening bracket.
    start: usize,
    /// The path and the span of each value, in the order of the text.
    entries: Vec<(Vec<Step>, Range<usize>)>,
}

impl<'t> Layout<'t> {
    /// Finds the blocks around and within `subject`.
    pub(super) fn new(text: &'t str, root: &Item, subject: &[Step]) -> Self {
        let top = Block { path: Vec::new(), is_inline: false, start: 0, entries: Vec::new() };
        let mut layout = Self { lines: Lines(text), blocks: vec![top] };
        layout.add_children(root, &[], 0, subject);

        layout.blocks.sort_by_key(|block| block.start);
        for block in &mut layout.blocks {
            block.entries.sort_by_key(|(_, span)| span.start);
        }
        layout
    }

    fn add_children(&mut self, parent: &Item, path: &[Step], block: usize, subject: &[Step]) {
        if let Some(table) = parent.as_table_like() {
            for (name, item) in table.iter() {
                self.add_item(item, &child(path, name.into()), block, subject);
            }
        }
        for (index, item) in elements(parent).enumerate() {
            self.add_item(item, &child(path, Step::Index(index)), block, subject);
        }
    }

    fn add_item(&mut self, item: &Item, path: &[Step], block: usize, subject: &[Step]) {
        let has_own_text = match item {
            Item::Table(table) => !table.is_implicit() && !table.is_dotted(),
            Item::Value(Value::InlineTable(table)) => !table.is_dotted(),
            _ => item.is_value(),
        };
        let (true, Some(span)) = (has_own_text, item.span()) else {
            return self.add_children(item, path, block, subject);
        };

        let start = span.start;
        let is_inline = item.is_value();
        if is_inline {
            self.blocks[block].entries.push((path.to_vec(), span));
        }

        let is_related = path.starts_with(subject) || subject.starts_with(path);
        if is_related && (item.is_table_like() || item.is_array()) {
            self.blocks.push(Block { path: path.to_vec(), is_inline, start, entries: Vec::new() });
            self.add_children(item, path, self.blocks.len() - 1, subject);
        }
    }

    /// The text after a change. A change that does not suit the present spelling only removes the old
    /// value, and a later change adds the new one.
    pub(super) fn apply(&self, change: &Change<'_>) -> Option<String> {
        match change {
            Change::Replace(path, value) => {
                let mut entries = self.blocks.iter().flat_map(|block| &block.entries);
                match entries.find(|(own, _)| own == path) {
                    Some((_, span)) => Some(self.lines.replace(span.clone(), &value.to_string())),
                    None => self.remove(path),
                }
            }
            Change::Remove(path) => self.remove(path),
            Change::AddTable(path) => self.add_table(path),
            Change::AddKey { table, name, value } => self.add_key(table, name, value),
            Change::AddElement { list, index, value } => self.add_element(list, *index, value),
        }
    }

    fn remove(&self, path: &[Step]) -> Option<String> {
        let lines = self.lines;
        let block = self.block_of(path.split_last()?.1)?;
        if block.is_inline {
            let index = block.entries.iter().position(|(own, _)| own.starts_with(path))?;
            return Some(self.sequence(block).remove(index));
        }

        let mut spans = Vec::new();
        for (_, value) in block.entries.iter().filter(|(own, _)| own.starts_with(path)) {
            spans.push(lines.start(value.start)..lines.end(value.end));
        }
        for section in self.sections_within(path) {
            let mut start = lines.start_with_comments(section.start);
            if let Some(line) = lines.previous(start)
                && line.trim().is_empty()
            {
                start -= line.len();
            }
            spans.push(start..self.end_of(section));
        }
        Some(lines.remove(spans))
    }

    fn add_table(&self, path: &[Step]) -> Option<String> {
        let block = self.block_of(path)?;
        if block.is_inline {
            let entry = format!("{} = {{}}", dotted(&path[block.path.len()..]));
            return Some(self.sequence(block).insert(block.entries.len(), &entry));
        }

        let end = self.lines.0.len();
        let mut new = vec![format!("[{}]", dotted(path))];
        if self.lines.previous(end).is_some_and(|last| !last.trim().is_empty()) {
            new.insert(0, String::new());
        }
        Some(self.lines.insert(end, &new))
    }

    /// The key follows the last one of its table.
    fn add_key(&self, table: &[Step], name: &str, mut value: &Value) -> Option<String> {
        let lines = self.lines;
        let block = self.block_of(table)?;
        let mut path = child(table, name.into());

        // Routes get a section each, as in the manual.
        if name == "route"
            && !block.is_inline
            && let Some(first) = first_of_tables(value)
        {
            let last = self.sections_within(table).last().unwrap_or(block);
            return Some(lines.insert(self.end_of(last), &element_section(&path, first)));
        }

        // Of dotted keys, only the first is added. Later changes add the others behind it.
        while let Some(keys) = value.as_inline_table()
            && keys.is_dotted()
        {
            let (name, first) = keys.iter().next()?;
            path.push(name.into());
            value = first;
        }

        let entry = format!("{} = {value}", dotted(&path[block.path.len()..]));
        let sibling = block.entries.iter().rposition(|(own, _)| own.starts_with(table));
        if block.is_inline {
            return Some(self.sequence(block).insert(sibling.map_or(0, |at| at + 1), &entry));
        }

        let previous = match sibling {
            Some(index) => block.entries[index].1.clone(),
            None if block.path == table => block.start..block.start,
            // The table occurs only in the headers of others, so it first needs its own.
            None => {
                let at = lines.start_with_comments(self.sections_within(table).next()?.start);
                return Some(lines.insert(at, &[format!("[{}]", dotted(table)), String::new()]));
            }
        };
        let line = format!("{}{entry}", lines.indent(previous.start));
        Some(lines.insert(lines.end(previous.end), &[line]))
    }

    fn add_element(&self, list: &[Step], index: usize, value: &Value) -> Option<String> {
        let block = self.block_of(list)?;
        if block.is_inline {
            return Some(self.sequence(block).insert(index, &value.to_string()));
        }

        let mut section = match value {
            Value::InlineTable(table) => element_section(list, table),
            _ => return self.remove(list),
        };
        let at = if let Some(previous) = index.checked_sub(1) {
            let previous = child(list, Step::Index(previous));
            self.end_of(self.sections_within(&previous).last()?)
        } else {
            section.rotate_left(1);
            self.lines.start_with_comments(self.sections_within(list).next()?.start)
        };
        Some(self.lines.insert(at, &section))
    }

    /// The block of this table or list, or else the nearest block around it.
    fn block_of(&self, path: &[Step]) -> Option<&Block> {
        let around = self.blocks.iter().filter(|block| path.starts_with(&block.path));
        around.max_by_key(|block| block.path.len())
    }

    fn sections_within(&self, path: &[Step]) -> impl Iterator<Item = &Block> {
        self.blocks.iter().filter(move |block| !block.is_inline && block.path.starts_with(path))
    }

    /// The end of a section's last key. Comments after that belong to what follows.
    fn end_of(&self, section: &Block) -> usize {
        self.lines.end(section.entries.last().map_or(section.start, |(_, span)| span.end))
    }

    fn sequence(&self, block: &Block) -> Sequence<'t> {
        let ends: Vec<_> = block.entries.iter().map(|(_, span)| span.end).collect();
        Sequence::new(self.lines, block.start, &ends)
    }
}

/// The first element of a list that has only tables.
fn first_of_tables(value: &Value) -> Option<&InlineTable> {
    let list = value.as_array().filter(|list| list.iter().all(Value::is_inline_table))?;
    list.get(0)?.as_inline_table()
}

/// The lines of a `[[LIST]]` section, after an empty one.
fn element_section(list: &[Step], table: &InlineTable) -> Vec<String> {
    let mut lines = vec![String::new(), format!("[[{}]]", dotted(list))];
    for (name, value) in table {
        lines.push(format!("{} = {value}", dotted(&[name.into()])));
    }
    lines
}

/// A path as a header or a key, which has no indices.
fn dotted(path: &[Step]) -> String {
    let mut keys = Vec::new();
    for step in path {
        if let Step::Key(name) = step {
            keys.push(Key::new(name).display_repr().into_owned());
        }
    }
    keys.join(".")
}
