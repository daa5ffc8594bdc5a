//! Finds the listener that would receive a request.

use std::net::{IpAddr, SocketAddr};

use evenkeel_config::{Listener, Protocol};
use evenkeel_types::{BindAddr, ListenerName};

use super::input::ExplainInput;

/// A listener, and the addresses that it listens on.
pub(super) type BoundListener<'c> = (&'c Listener, &'c [BindAddr]);

/// The listener that would receive a request, and any assumption made to find it.
///
/// # Errors
/// If no listener matches, or several do.
pub(super) fn find<'c>(
    all: &[BoundListener<'c>],
    input: &ExplainInput,
    name: &str,
) -> Result<(&'c Listener, Option<String>), String> {
    let protocol = match input {
        ExplainInput::Http(_) => Protocol::Http,
        ExplainInput::Tls { .. } | ExplainInput::Tcp(_) => Protocol::Tcp,
        ExplainInput::Udp(_) => Protocol::Udp,
    };
    let names = |some: &[BoundListener<'_>]| {
        let names: Vec<&str> = some.iter().map(|(listener, _)| listener.name.as_str()).collect();
        names.join(", ")
    };
    let speaks = |listener: &Listener| listener.protocol() == protocol;
    if !name.is_empty() {
        let is_it = |known: &ListenerName| known.as_str() == name;
        let found = all.iter().find(|(listener, _)| is_it(&listener.name));
        let (listener, _) = found
            .ok_or_else(|| format!("there is no listener {name:?}; there are: {}", names(all)))?;
        return match speaks(listener) {
            true => Ok((listener, None)),
            false => {
                Err(format!("listener {name} has the protocol {}", listener.protocol().as_str()))
            }
        };
    }
    let serves_dns = |(listener, binds): &&BoundListener<'_>| {
        listener.dns().is_some()
            && protocol != Protocol::Http
            && binds.iter().any(|bind| is_at(input, bind))
    };
    if let Some((listener, _)) = all.iter().find(serves_dns) {
        return Err(format!(
            "listener {} answers DNS queries itself; `dig` shows its answers",
            listener.name
        ));
    }
    let has_tls = |listener: &Listener| match input {
        ExplainInput::Http(request) => {
            request.is_tls.is_none_or(|is_tls| is_tls == listener.tls.is_some())
        }
        _ => true,
    };
    let fitting: Vec<_> =
        all.iter().copied().filter(|(listener, _)| speaks(listener) && has_tls(listener)).collect();
    let mut at: Vec<_> = fitting
        .iter()
        .copied()
        .filter(|(_, binds)| binds.iter().any(|bind| is_at(input, bind)))
        .collect();

    // The kernel prefers a specific address to a wildcard.
    if let Some(address) = named_address(input).map(BindAddr::Ip)
        && let Some(specific) = at.iter().find(|(_, binds)| binds.contains(&address))
    {
        at = vec![*specific];
    }

    match (&at[..], &fitting[..]) {
        ([(listener, _)], _) => Ok((listener, None)),
        ([], [(listener, _)]) => {
            let assumed = format!(
                "it arrives at listener {}, although that listens on another port",
                listener.name
            );
            Ok((listener, has_port(input).then_some(assumed)))
        }
        ([], []) => {
            let how = match input {
                ExplainInput::Http(request) if request.is_tls == Some(true) => "HTTP with TLS",
                ExplainInput::Http(request) if request.is_tls == Some(false) => "HTTP without TLS",
                _ => protocol.as_str(),
            };
            Err(format!("no listener speaks {how}; there are: {}", names(all)))
        }
        ([], several) => Err(format!(
            "no listener has this address; choose one with --listener: {}",
            names(several)
        )),
        (several, _) => {
            Err(format!("several listeners match; choose one with --listener: {}", names(several)))
        }
    }
}

/// Whether an address was named at all.
fn has_port(input: &ExplainInput) -> bool {
    !matches!(input, ExplainInput::Http(request) if request.port.is_none())
}

/// The IP address and the port, if the input names both.
fn named_address(input: &ExplainInput) -> Option<SocketAddr> {
    match input {
        ExplainInput::Http(request) => Some((literal(&request.host)?, request.port?).into()),
        ExplainInput::Tls { host, port } => Some((literal(host)?, *port).into()),
        ExplainInput::Tcp(BindAddr::Ip(address)) => Some(*address),
        ExplainInput::Tcp(_) | ExplainInput::Udp(_) => None,
    }
}

fn literal(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

fn is_at(input: &ExplainInput, bind: &BindAddr) -> bool {
    let reaches = |host: Option<IpAddr>, port: u16| match bind {
        BindAddr::Any(bound) => *bound == port,
        BindAddr::Ip(bound) => {
            bound.port() == port
                && host.is_none_or(|ip| bound.ip().is_unspecified() || bound.ip() == ip)
        }
        BindAddr::Unix(_) => false,
    };
    match input {
        ExplainInput::Http(request) => {
            request.port.is_none_or(|port| reaches(literal(&request.host), port))
        }
        ExplainInput::Tls { host, port } => reaches(literal(host), *port),
        ExplainInput::Tcp(address) | ExplainInput::Udp(address) => match address {
            BindAddr::Any(port) => reaches(None, *port),
            BindAddr::Ip(address) => {
                reaches(Some(address.ip()).filter(|ip| !ip.is_unspecified()), address.port())
            }
            BindAddr::Unix(_) => address == bind,
        },
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_admin_api::Explain;
    use evenkeel_config::{Config, EmptySource, load};

    use super::*;

    fn config(listeners: &[(&str, &str, &str)]) -> Config {
        let listener = |(name, bind, protocol): &(&str, &str, &str)| {
            format!("[listener.{name}]\nbind = '{bind}'\nprotocol = '{protocol}'\npool = 'app'\n")
        };
        let text: String = listeners.iter().map(listener).collect();
        load(&format!("{text}[pool.app]\ntargets = ['a:1']"), "test", &EmptySource).unwrap()
    }

    fn found(config: &Config, request: &str, name: &str) -> Result<(String, bool), String> {
        let all: Vec<BoundListener<'_>> =
            config.listeners.iter().map(|one| (&**one, &one.bind[..])).collect();
        let input = ExplainInput::parse(&Explain { request: request.into(), ..Explain::default() })
            .unwrap();
        find(&all, &input, name)
            .map(|(listener, assumed)| (listener.name.to_string(), assumed.is_some()))
    }

    #[test]
    fn a_request_comes_to_the_listener_with_its_address() {
        let one =
            config(&[("web", ":8080", "http"), ("db", ":3306", "tcp"), ("dns", ":53", "udp")]);
        let two = config(&[
            ("a", "10.0.0.1:80", "http"),
            ("b", "10.0.0.2:80", "http"),
            ("c", ":81", "http"),
        ]);
        let at = |name: &str, assumed| Ok((name.to_owned(), assumed));
        for (config, request, name, expected) in [
            (&one, "GET http://x:8080/", "", at("web", false)),
            (&one, "GET http://x/", "", at("web", true)),
            (&one, "GET /", "", at("web", false)),
            (&one, "GET https://x/", "", Err("HTTP with TLS")),
            (&one, "tcp :3306", "", at("db", false)),
            (&one, "tls x:3306", "", at("db", false)),
            (&one, "udp 10.0.0.1:53", "", at("dns", false)),
            (&one, "tcp :3306", "dns", Err("has the protocol udp")),
            (&one, "GET /", "wbe", Err("there are: web, db, dns")),
            (&two, "GET http://10.0.0.2/", "", at("b", false)),
            (
                &two,
                "GET http://x/",
                "",
                Err("several listeners match; choose one with --listener: a, b"),
            ),
            (&two, "GET http://x:82/", "", Err("no listener has this address")),
            (&two, "GET http://x:82/", "c", at("c", false)),
        ] {
            match (found(config, request, name), expected) {
                (Err(output), Err(part)) => assert!(output.contains(part), "{request}: {output}"),
                (found, expected) => {
                    assert_eq!(found, expected.map_err(str::to_owned), "{request}");
                }
            }
        }
    }
}
