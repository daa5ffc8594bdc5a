//! Where a pool's targets are listed.

use super::{Block, secret};
use crate::checked::{Discover, Feed};
use crate::keys::DISCOVER;

pub(super) fn discover(pool: &str, discover: &Discover) -> Block {
    let mut block = Block::new(&["pool", pool, "discover"]).telling();
    let (_, written) = discover.feed.written();
    match &discover.feed {
        Feed::Addresses { .. } | Feed::Services(_) => block.text(DISCOVER.dns, &written),
        Feed::File(_) => block.text(DISCOVER.file, &written),
        Feed::Http(_) => block.text(DISCOVER.http, &written),
        Feed::Docker(_) => block.text(DISCOVER.docker, &written),
        Feed::Consul(_) => block.text(DISCOVER.consul, &written),
        Feed::Custom(_) => block.text(DISCOVER.custom, &written),
        Feed::Agents(_) => block.text(DISCOVER.agents, &written),
    }
    if let Some(endpoint) = discover.feed.endpoint() {
        block.texts(DISCOVER.ca, endpoint.tls.iter().flat_map(|tls| &tls.ca));
        if let Some(from) = &endpoint.token_from {
            block.push(DISCOVER.token, secret(from), false);
        }
    }
    if matches!(discover.feed, Feed::Agents(_)) {
        return block;
    }
    block.duration(DISCOVER.interval, discover.interval);
    block.number(DISCOVER.min_targets, discover.min_targets);
    block.number(DISCOVER.max_removed_percent, discover.max_removed_percent);
    block
}
