//! The text of a result.
//!
//! ```text
//! draft ──▶ blocks ──▶ media types ──▶ defaults, pools, snippets (only if brief) ──▶ TOML
//! ```

mod defaults;
mod media_types;
mod pools;
mod routes;
mod snippets;
mod toml;

pub(crate) use self::defaults::{Owner, definition};
pub(crate) use self::routes::route_blocks;
use crate::table::{Block, Style};

/// The text of all blocks.
pub(crate) fn join(mut blocks: Vec<Block>, style: Style) -> String {
    let types = media_types::extract(&mut blocks);
    if style == Style::Brief {
        blocks.iter_mut().for_each(defaults::omit);
        pools::inline(&mut blocks);
        let shared = snippets::extract(&mut blocks);
        blocks.extend(shared);
    }
    blocks.iter().chain(&types).map(Block::to_string).collect()
}
