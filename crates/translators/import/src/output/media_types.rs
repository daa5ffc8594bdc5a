//! Moves each long table of media types into a snippet, with one type per line.

use crate::table::Block;

/// Returns the snippets, and adds their names to the blocks that had the tables.
pub(super) fn extract(blocks: &mut [Block]) -> Vec<Block> {
    let mut tables = Vec::new();
    let mut snippets = Vec::new();

    for block in blocks {
        let position = block
            .items
            .iter()
            .position(|item| item.key == key!("files.types") && item.value.contains('\n'));
        let Some(position) = position else { continue };
        let item = block.items.remove(position);
        block.comments.extend(item.comment);

        let number = tables.iter().position(|table| *table == item.value).unwrap_or(tables.len());
        let name = match number {
            0 => "media-types".to_owned(),
            _ => format!("media-types-{}", number + 1),
        };
        if number == tables.len() {
            let pairs = item.value.trim_matches(['{', '}']).replace(",\n", "\n");
            snippets.push(Block {
                head: format!("[snippet.{name}.files.types]{pairs}"),
                ..Block::default()
            });
            tables.push(item.value);
        }
        block.snippets.push(name);
    }
    snippets
}
