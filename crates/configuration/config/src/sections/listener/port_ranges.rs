//! Ranges of ports in `bind`, such as `:5000-5100`. Each port is an address of its own.

use std::net::SocketAddr;

use evenkeel_schema::prelude::*;
use evenkeel_schema::values::address;
use evenkeel_types::BindAddr;

/// The most addresses of a listener. Each worker has a socket for each of them.
pub(super) const MAX_ADDRESSES: usize = 1024;

/// The addresses of one entry of `bind`.
pub(crate) fn parse(text: &str) -> Result<Vec<BindAddr>, ValueError> {
    let Some((address, first, last)) = split_range(text) else {
        return Ok(vec![address::bind(text)?]);
    };

    match last.parse() {
        Ok(last) if 0 < first && first <= last && usize::from(last - first) < MAX_ADDRESSES => {
            Ok((first..=last).map(|port| with_port(&address, port)).collect())
        }
        _ => Err(ValueError::new(
            format!("{text:?} is not a range of 1 to {MAX_ADDRESSES} ports"),
            "write the lowest and the highest port, as in \":5000-5100\"",
        )),
    }
}

/// The entries of `bind` for these addresses. Consecutive ports become ranges if the list would be
/// too long otherwise.
pub(super) fn print(addresses: &[BindAddr]) -> Vec<String> {
    let is_too_long = addresses.len() > MAX_BINDS;

    let mut entries = Vec::new();
    for range in addresses.chunk_by(|one, next| is_too_long && has_next_port(one, next)) {
        let first = &range[0];
        entries.push(match range[1..].last().and_then(BindAddr::port) {
            Some(last) => format!("{first}-{last}"),
            None => first.to_string(),
        });
    }
    entries
}

/// The first address, its port, and the text after the hyphen.
fn split_range(text: &str) -> Option<(BindAddr, u16, &str)> {
    let (first, last) = text.rsplit_once('-')?;
    let address: BindAddr = first.parse().ok()?;
    let port = address.port()?;
    Some((address, port, last))
}

fn has_next_port(one: &BindAddr, next: &BindAddr) -> bool {
    let next_port = one.port().and_then(|port| port.checked_add(1));
    matches!(next_port, Some(port @ 2..) if with_port(one, port) == *next)
}

fn with_port(address: &BindAddr, port: u16) -> BindAddr {
    match address {
        BindAddr::Ip(address) => {
            let mut address: SocketAddr = *address;
            address.set_port(port);
            BindAddr::Ip(address)
        }
        BindAddr::Any(_) => BindAddr::Any(port),
        BindAddr::Unix(_) => address.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_printed_as_they_were_read() {
        let entries = [":5000-5100", "[::1]:65534-65535", "10.0.0.1:80", "unix:/run/a:1-2"];
        let addresses = entries.map(|text| parse(text).ok().unwrap()).concat();
        assert_eq!(addresses.len(), 105);
        assert_eq!(print(&addresses), entries);

        for text in [":9-8", ":0-5", ":1-1025", ":1-", ":65535-65536", "my-host:80"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
