//! The text of a result.
//!
//! ```text
//! draft ──▶ blocks ──▶ defaults, pools, snippets (only if brief) ──▶ TOML
//! ```

mod defaults;
mod pools;
mod routes;
mod snippets;

pub(crate) use self::defaults::{Owner, definition};
pub(crate) use self::routes::route_blocks;
use crate::table::{Block, Style};

/// The text of all blocks.
pub(crate) fn join(mut blocks: Vec<Block>, style: Style) -> String {
    if style == Style::Brief {
        blocks.iter_mut().for_each(defaults::omit);
        pools::inline(&mut blocks);
        let shared = snippets::extract(&mut blocks);
        blocks.extend(shared);
    }
    blocks.iter().map(Block::text).collect()
}
