//! Writes the target of a pool into the only site that uses it.

use std::collections::BTreeMap;

use crate::table::{Block, Header, Origin};
use crate::values::{is_bare, strings, text};

pub(super) fn inline(blocks: &mut Vec<Block>) {
    // Any key may name a pool, also within a list or a table.
    let mut uses: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (at, block) in blocks.iter().enumerate() {
        for word in block.items.iter().flat_map(|item| strings(&item.value)) {
            uses.entry(word.to_owned()).or_default().push(at);
        }
    }

    for at in 0..blocks.len() {
        let Some(name) = plain_pool(&blocks[at]).map(str::to_owned) else { continue };
        let Some(&[user]) = uses.get(&name).map(Vec::as_slice) else { continue };

        // A site's pool is named after its host, and only a dot keeps that apart from our names.
        if !matches!(&blocks[user].header, Header::Site(host) if host.contains('.')) {
            continue;
        }

        let mut items = blocks[user].items.iter();
        if let Some(index) =
            items.position(|item| item.key.path == key!("pool") && item.value == text(&name))
        {
            blocks[user].items[index] = std::mem::take(&mut blocks[at]).items.remove(0);
        }
    }
    blocks.retain(|block| block.header != Header::None || !block.items.is_empty());
}

/// The name of a pool that has nothing but one address, and is named after it. A name from the original
/// is kept, since logs and metrics have it.
fn plain_pool(block: &Block) -> Option<&str> {
    let Origin::Pool(name) = &block.origin else { return None };
    let [targets] = &block.items[..] else { return None };

    let elements = targets.value.data.as_array()?.iter();
    let addresses: Vec<_> = elements.map(|target| target.data.as_str()).collect::<Option<_>>()?;
    let parts = addresses.iter().flat_map(|address| address.split(|c| !is_bare(c)));
    let parts = parts.filter(|part| !part.is_empty());
    (parts.collect::<Vec<_>>().join("-") == *name).then_some(name)
}
