//! Works out what an invalid address was meant to be.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use evenkeel_types::AddrError;

use super::lists;
use crate::diagnostics::value_error::ValueError;

/// Explains why `text` is not an address of type `A`.
pub(super) fn explain<A: FromStr>(text: &str, error: &AddrError) -> ValueError {
    let is_valid = |text: &str| text.parse::<A>().is_ok();
    several(text)
        .or_else(|| variable(text))
        .or_else(|| socket_path(text))
        .or_else(|| brackets(text))
        .or_else(|| surplus(text, is_valid))
        .or_else(|| port(text))
        .unwrap_or_else(|| ValueError::without_advice(error.to_string()))
}

/// Whether the text is meant as the path of a socket, also in the syntax of Caddy or HAProxy.
pub(super) fn socket_path(text: &str) -> Option<ValueError> {
    let path = ["unix/", "unix@", "file://"].iter().find_map(|prefix| text.strip_prefix(prefix));
    let path = path.unwrap_or(text);
    let is_relative = path.starts_with("./")
        || path.starts_with("../")
        || path.starts_with("~/")
        || (path.ends_with(".sock") && !path.contains([':', '@']));
    let advice = match path.strip_prefix('/') {
        Some(rest) if !rest.starts_with('/') => format!("write \"unix:{path}\""),
        None if is_relative => "write \"unix:\" and its absolute path".to_owned(),
        _ => return None,
    };
    Some(ValueError::new("the address of a unix socket must begin with \"unix:\"", advice))
}

/// Whether the text is a list of addresses.
pub(super) fn several(text: &str) -> Option<ValueError> {
    let parts = lists::split(text)?;
    let message = format!("{text:?} is {} addresses, not one", parts.len());
    Some(ValueError::new(message, "write only one of them here"))
}

fn variable(text: &str) -> Option<ValueError> {
    (text.contains('$') || text.contains("{{")).then(|| {
        let message = format!("{text:?} has a variable, which is not expanded");
        ValueError::new(message, "write its value; in a file, ${NAME} in upper case also works")
    })
}

/// IP addresses with brackets that are missing or misplaced.
fn brackets(text: &str) -> Option<ValueError> {
    let is_ipv6 = |host: &str| host.parse::<Ipv6Addr>().is_ok_and(|ip| !ip.is_unicast_link_local());
    let is_port = |port: &str| port.parse::<u16>().is_ok_and(|port| port > 0);
    let error = |message: &str, advice: String| Some(ValueError::new(message, advice));
    if let Some((host, rest)) = text.strip_prefix('[').and_then(|text| text.split_once(']')) {
        if host.parse::<Ipv4Addr>().is_ok() {
            let port = if rest.is_empty() { ":PORT" } else { rest };
            return error("only IPv6 addresses have brackets", format!("write \"{host}{port}\""));
        }
        if is_ipv6(host) && matches!(rest, "" | ":") {
            return error("the port is missing", format!("write \"[{host}]:PORT\""));
        }
        if is_ipv6(host) && is_port(rest) {
            return error("the port needs a colon", format!("write \"[{host}]:{rest}\""));
        }
    }
    if text.starts_with('[') && text.contains("]:") {
        return None;
    }
    let bare = text.replace(['[', ']'], "");
    let with_port = bare.rsplit_once(':').filter(|(host, port)| is_ipv6(host) && is_port(port));
    let advice = match (with_port, is_ipv6(&bare)) {
        (Some((host, port)), false) => format!("write \"[{host}]:{port}\""),
        (Some((host, port)), true) => format!("write \"[{host}]:{port}\", or \"[{bare}]:PORT\""),
        (None, true) => format!("write \"[{bare}]:PORT\""),
        (None, false) => return None,
    };
    error("an IPv6 address needs brackets, followed by a port", advice)
}

/// A valid address with something around it: white space, quotes, a path or options.
fn surplus(text: &str, is_valid: impl Fn(&str) -> bool) -> Option<ValueError> {
    let trimmed = text.trim_matches([' ', ',', ';', '"', '\'']);
    let without_spaces = trimmed.replace(' ', "");
    let before_path = trimmed.split(['/', '?', '#']).next().unwrap_or_default();
    let is_only_spaced = trimmed.contains(": ") || trimmed.contains(" :");
    let (what, address) = if is_valid(trimmed) {
        ("surplus characters at its ends", trimmed)
    } else if is_only_spaced && is_valid(&without_spaces) {
        ("a space", without_spaces.as_str())
    } else if is_valid(before_path) {
        ("a path", before_path)
    } else {
        // As in a line of nginx or HAProxy. Other leading words may be part of a mistyped name.
        let words = if trimmed.starts_with("server ") { 3 } else { 1 };
        ("other words", trimmed.split([' ', ';']).take(words).find(|word| is_valid(word))?)
    };
    Some(ValueError::new(
        format!("the address {text:?} has {what}"),
        format!("write \"{address}\""),
    ))
}

/// Ports that are missing, too many, or not numbers.
fn port(text: &str) -> Option<ValueError> {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    if is_number(text) {
        return Some(ValueError::without_advice(AddrError::Port(text.to_owned()).to_string()));
    }
    if text
        .split_once('/')
        .is_some_and(|(ip, bits)| ip.parse::<IpAddr>().is_ok() && is_number(bits))
    {
        let message = format!("{text:?} is a network, not an address");
        return Some(ValueError::new(message, "write one address as HOST:PORT"));
    }
    let (host, port) = text.rsplit_once(':').filter(|_| !text.starts_with("unix:"))?;
    if let Some((first, _)) = port.split_once('-').filter(|(a, b)| is_number(a) && is_number(b)) {
        let advice = format!("write an address for each port, such as \"{host}:{first}\"");
        return Some(ValueError::new("an address cannot have a range of ports", advice));
    }
    let last_of_host = host.rsplit(':').next().unwrap_or_default();
    if is_number(last_of_host) && is_number(port) && host.matches(':').count() < 2 {
        let message = format!("{text:?} has two ports");
        return Some(ValueError::new(message, "write HOST:PORT, with only one port"));
    }
    let number = [("http", 80), ("https", 443)].into_iter().find(|(name, _)| *name == port)?.1;
    Some(ValueError::new("a port must be a number", format!("write \"{host}:{number}\"")))
}
