//! Moves each long table of media types into a snippet, with one type per line.

use evenkeel_config::Table;

use crate::table::{Block, Header, Item, Key, NAME};

/// With the key and the braces, which leaves 80 bytes for the types.
const MAX_INLINE_BYTES: usize = 93;

/// Returns the snippets, and adds their names to the blocks that had the tables.
pub(super) fn extract(blocks: &mut [Block]) -> Vec<Block> {
    let mut tables = Vec::new();
    let mut snippets = Vec::new();

    for block in blocks {
        let Some(position) = block.items.iter().position(is_long_table) else { continue };
        let item = block.items.remove(position);
        block.comments.extend(item.comment);

        let number = tables.iter().position(|table| *table == item.value).unwrap_or(tables.len());
        let name = match number {
            0 => "media-types".to_owned(),
            _ => format!("media-types-{}", number + 1),
        };
        if number == tables.len() {
            let header = Header::Table(Key::named(key!("snippet.NAME.files.types"), &name));
            let types = item.value.data.as_table().into_iter().flat_map(Table::members);
            let items = types.map(|one| Item::new(Key::named(NAME, &one.name), one.value.clone()));
            snippets.push(Block { header, items: items.collect(), ..Block::default() });
            tables.push(item.value);
        }
        block.snippets.push(name);
    }
    snippets
}

fn is_long_table(item: &Item) -> bool {
    item.key.path == key!("files.types") && item.bytes() > MAX_INLINE_BYTES
}
