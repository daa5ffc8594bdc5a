//! Moves the keys that several routes have into a `[snippet.NAME]`.

use std::collections::{BTreeMap, HashMap, HashSet};

use crate::table::{Block, Header, Item, Key, Origin};

/// These say what a route is for, so a reader looks for them in the route.
const KEPT_IN_PLACE: [&str; 12] = [
    key!("aliases"),
    key!("files.root"),
    key!("internal"),
    key!("issuer"),
    key!("listener"),
    key!("name"),
    key!("next_route"),
    key!("php"),
    key!("pool"),
    key!("redirect"),
    key!("respond"),
    key!("targets"),
];
/// A shorter text is easier to read in place than to look up.
const MIN_BYTES: usize = 70;
const MIN_SAVED_BYTES: usize = 120;

/// Returns the snippets. Keys share one if exactly the same blocks have them.
pub(super) fn extract(blocks: &mut [Block]) -> Vec<Block> {
    let mut snippets = Vec::new();
    let mut numbers = BTreeMap::new();

    for (users, items) in shared_items(blocks) {
        let bytes: usize = items.iter().map(Item::bytes).sum();
        if bytes < MIN_BYTES || bytes * (users.len() - 1) < MIN_SAVED_BYTES {
            continue;
        }

        let name = name_for(&items, &mut numbers);
        let keys: HashSet<_> = items.iter().map(|item| &item.key).collect();
        for user in users {
            blocks[user].items.retain(|item| !keys.contains(&item.key));
            blocks[user].snippets.push(name.clone());
        }
        let header = Header::Table(Key::named(key!("snippet.NAME"), &name));
        snippets.push(Block { header, items, ..Block::default() });
    }

    snippets
}

/// The items that may be moved, by the positions of the blocks that have them.
fn shared_items(blocks: &[Block]) -> BTreeMap<Vec<usize>, Vec<Item>> {
    let is_movable = |item: &&Item| {
        item.comment.is_none() && !KEPT_IN_PLACE.iter().any(|path| item.key.is_within(path))
    };
    let is_route =
        |block: &Block| matches!(block.origin, Origin::Site { .. } | Origin::Routes { .. });
    let routes = blocks.iter().enumerate().filter(|(_, block)| is_route(block));
    let items = routes
        .flat_map(|(at, block)| block.items.iter().filter(is_movable).map(move |item| (at, item)));

    let mut users: HashMap<_, Vec<usize>> = HashMap::new();
    for (at, item) in items.clone() {
        users.entry((&item.key, &item.value, &item.row_comments)).or_default().push(at);
    }

    // In the order of the first block that has them.
    let mut groups: BTreeMap<_, Vec<Item>> = BTreeMap::new();
    for (_, item) in items {
        if let Some(users) = users.remove(&(&item.key, &item.value, &item.row_comments)) {
            groups.entry(users).or_default().push(item.clone());
        }
    }
    groups
}

/// After the table that takes most of its text.
fn name_for(items: &[Item], numbers: &mut BTreeMap<String, usize>) -> String {
    let mut bytes: BTreeMap<&str, usize> = BTreeMap::new();
    for item in items {
        let table = item.key.path.split('.').next().unwrap_or_default();
        *bytes.entry(table).or_default() += item.bytes();
    }
    let stem =
        bytes.into_iter().max_by_key(|(_, bytes)| *bytes).unwrap_or_default().0.replace('_', "-");

    let number = numbers.entry(stem.clone()).or_default();
    *number += 1;
    if *number == 1 { stem } else { format!("{stem}-{number}") }
}
