//! Where nginx and `http.trust_forwarded` take different addresses from `X-Forwarded-For`.
//!
//! Without `real_ip_recursive`, nginx takes the last address, while Evenkeel skips all trusted ones. A
//! client inside a trusted network is therefore skipped too, and the address before it is its own choice.

use crate::networks::network;
use crate::statement::Line;

/// Why a rule about addresses is closed if [`skips_clients`] holds.
pub(crate) const FORGEABLE_NOTE: &str = "a client in a network of `set_real_ip_from` could forge the address that a rule \
    tests, since Evenkeel always acts as with `real_ip_recursive on`; name each proxy by its own address, or, if these \
    networks have only proxies, add that directive";

/// Whether Evenkeel may skip the address that nginx takes. `blocks` begins with `http`.
///
/// A single trusted address is a proxy, which can name any client to nginx as well.
pub(crate) fn skips_clients(blocks: &[&Line]) -> bool {
    let innermost = |name| {
        let mut found = blocks.iter().rev().map(|block| block.all(name));
        found.find(|lines| !lines.is_empty()).unwrap_or_default()
    };
    let has_value = |name, value: &str| {
        innermost(name).last().is_some_and(|line| line.word(1).eq_ignore_ascii_case(value))
    };

    let proxies = innermost("set_real_ip_from");
    let mut networks = proxies.iter().filter_map(|line| network(line.word(1)));
    let has_range = networks.any(|network| network.prefix_len() < network.max_prefix_len());

    has_range
        && has_value("real_ip_header", "x-forwarded-for")
        && !has_value("real_ip_recursive", "on")
}

/// Whether the result of this directive depends on the client's address.
pub(crate) fn tests_address(line: &Line) -> bool {
    match line.word(0) {
        "allow" | "deny" => line.word(1) != "all",
        "geo" => true,
        "if" | "map" | "set" | "secure_link_md5" => {
            line.words().iter().any(|word| word.contains("remote_addr"))
        }
        _ => false,
    }
}
