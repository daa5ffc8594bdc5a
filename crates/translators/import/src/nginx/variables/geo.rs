//! `geo`: a variable that depends on the client's network.

use std::cmp::Reverse;

use super::Variables;
use crate::networks::network;
use crate::request_set::RequestSet;
use crate::statement::Line;

impl Variables<'_, '_> {
    /// The value of the most specific network. `None` for ranges, proxies and other addresses than the
    /// client's.
    pub(super) fn geo(&mut self, block: &Line) -> Option<String> {
        if self.has_real_ip || !matches!(block.words()[..], [_, _] | [_, "$remote_addr", _]) {
            return None;
        }

        let mut default = "";
        let mut entries = Vec::new();
        for entry in block.children() {
            match entry.words()[..] {
                // In `geo`, a dollar sign begins no variable.
                [_, value] if value.contains('$') => return None,
                ["default", value] => default = value,
                [word, value] => entries.push((network(word)?, value)),
                _ => return None,
            }
            entry.cite();
        }

        // Of two entries for the same network, the later one wins.
        entries.reverse();
        entries.sort_by_key(|(network, _)| Reverse(network.prefix_len()));

        for alike in entries.chunk_by(|one, other| one.1 == other.1) {
            let networks: Vec<_> = alike.iter().map(|(network, _)| *network).collect();
            if self.case.holds(&RequestSet::networks(&networks), block) {
                return Some(alike[0].1.to_owned());
            }
        }
        Some(default.to_owned())
    }
}
