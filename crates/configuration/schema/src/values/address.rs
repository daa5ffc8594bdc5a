//! Parses target and listen addresses.

use std::borrow::Cow;
use std::net::SocketAddr;

use evenkeel_types::{AddrError, BindAddr, TargetAddr};

use super::address_advice;
use crate::diagnostics::value_error::{ValueError, reject_unsafe_chars};

/// Parses a target address in configuration syntax, for callers such as the admin API.
///
/// # Errors
/// What is wrong and what to write instead, in one line. Never repeats a password.
pub fn target_address(text: &str) -> Result<TargetAddr, ValueError> {
    if let Ok(agent @ TargetAddr::Agent(_)) = text.parse() {
        return Ok(agent);
    }
    if is_agent_address(text) {
        let message =
            "an agent ID has 16 hexadecimal digits, as `evenkeel status agents` shows them";
        return Err(ValueError::without_advice(message));
    }

    reject_unsafe_chars("the address", text)?;
    let address = target(text)?;
    if url_uses_tls(text) == Some(true) {
        let message = "TLS is configured for the whole pool, in [pool.NAME.tls]";
        return Err(ValueError::new(message, format!("write \"{address}\"")));
    }
    Ok(address)
}

/// Parses an address to listen on, for callers such as the command line.
///
/// # Errors
/// What is wrong and what to write instead, in one line.
pub fn bind_address(text: &str) -> Result<BindAddr, ValueError> {
    reject_unsafe_chars("the address", text)?;
    bind(text)
}

/// On the command line, `8080` and `:8080` to connect to are short for `127.0.0.1:8080`. Any other
/// text is returned as it is.
pub fn with_default_host(text: &str) -> Cow<'_, str> {
    let port = text.strip_prefix(':').unwrap_or(text);
    if is_port(port) { format!("127.0.0.1:{port}").into() } else { text.into() }
}

/// On the command line, `8080` to listen on is short for `:8080`. Any other text is returned as it
/// is.
pub fn with_any_host(text: &str) -> Cow<'_, str> {
    if is_port(text) { format!(":{text}").into() } else { text.into() }
}

/// Whether a target URL has the `https` scheme; `None` if the text is not a URL.
pub fn url_uses_tls(text: &str) -> Option<bool> {
    let (scheme, _) = text.split_once("://")?;
    Some(scheme.eq_ignore_ascii_case("https"))
}

/// A target's address, also as a plain URL: `http://web1/` is `web1:80`, and `https://web1/` is
/// `web1:443`.
pub fn target(text: &str) -> Result<TargetAddr, ValueError> {
    if text.starts_with(['/', 'u'])
        && text.parse::<TargetAddr>().is_err()
        && let Some(value_error) = address_advice::socket_path(text)
    {
        return Err(value_error);
    }
    // What precedes the @ may contain a password, so neither the text nor its line is shown.
    if text.contains('@') && !text.starts_with("unix:") {
        return Err(ValueError::new(
            "a target cannot have a user or a password",
            "write only HOST:PORT",
        )
        .secret());
    }
    if let Some(value_error) = address_advice::several(text).filter(|_| text.contains("://")) {
        return Err(value_error);
    }
    match text.split_once("://").filter(|(scheme, _)| *scheme != "unix") {
        Some((scheme, rest)) => target_of_url(scheme, rest),
        None if is_port(text) => {
            let advice =
                format!("write HOST:{text}, such as \"127.0.0.1:{text}\" for this machine");
            Err(ValueError::new(format!("{text:?} is only a port"), advice))
        }
        None if text.trim_start_matches('*').strip_prefix(':').is_some_and(is_port) => {
            let port = text.trim_start_matches('*');
            let advice = format!("write HOST{port}, such as \"127.0.0.1{port}\" for this machine");
            Err(ValueError::new("the host is missing", advice))
        }
        None if is_agent_address(text) => {
            let advice = "set discover = { agents = \"NAME\" } for the pool, and start `evenkeel agent` with that name";
            Err(ValueError::new("agents cannot be listed: they register themselves", advice))
        }
        None => text.parse().map_err(|error| address_advice::explain::<TargetAddr>(text, &error)),
    }
}

/// Whether it is `agent:` with a number or a name. `agent:8080` is a host with a port, and
/// `agent:99999` one with a wrong port.
fn is_agent_address(text: &str) -> bool {
    matches!(text.parse::<TargetAddr>(), Ok(TargetAddr::Agent(_)))
        || text
            .strip_prefix("agent:")
            .is_some_and(|rest| !rest.bytes().all(|byte| byte.is_ascii_digit()))
}

fn target_of_url(scheme: &str, rest: &str) -> Result<TargetAddr, ValueError> {
    let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let port = [("http", "80"), ("https", "443")]
        .iter()
        .find(|(name, _)| scheme.eq_ignore_ascii_case(name));
    let is_http = port.is_some();
    let address = port.map_or_else(|| authority.to_owned(), |(_, port)| with_port(authority, port));
    let parsed = address.parse::<TargetAddr>();
    if is_http && matches!(path, "" | "/") {
        return parsed.map_err(|error| address_advice::explain::<TargetAddr>(&address, &error));
    }
    let write = |address: &TargetAddr| format!("write \"{address}\"");
    if let Ok(socket @ TargetAddr::Unix(_)) = rest.parse() {
        return Err(ValueError::new(
            "a unix socket must be written without a scheme",
            write(&socket),
        ));
    }
    let (what, left_out) = if is_http { ("path", path) } else { ("scheme", scheme) };
    let advice = parsed.as_ref().map_or_else(|_| "write HOST:PORT".to_owned(), write);
    Err(ValueError::new(
        format!("a target is an address, without a {what} such as {left_out:?}"),
        advice,
    ))
}

/// The authority of an HTTP URL, with its port or else the scheme's default (RFC 9110 §4.2).
fn with_port(authority: &str, default_value: &str) -> String {
    let port =
        authority.rsplit_once(':').filter(|(_, port)| !port.contains(']')).map(|(_, port)| port);
    match port {
        None => format!("{authority}:{default_value}"),
        Some("") => format!("{authority}{default_value}"),
        Some(_) => authority.to_owned(),
    }
}

fn is_port(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit()) && text.parse::<u16>().is_ok()
}

/// An address to listen on.
pub fn bind(text: &str) -> Result<BindAddr, ValueError> {
    let error = match text.parse::<BindAddr>() {
        Ok(address) => return Ok(address),
        Err(error) => error,
    };
    if is_port(text) {
        let advice = format!("write \":{text}\" for this port on every address");
        return Err(ValueError::new(format!("{text:?} is only a port"), advice));
    }
    if let Some((scheme, rest)) = text.split_once("://").filter(|(scheme, _)| *scheme != "unix") {
        let address = rest.trim_end_matches('/');
        let is_good = address.parse::<BindAddr>().is_ok();
        let advice =
            if is_good { format!("write \"{address}\"") } else { "write ADDRESS:PORT".to_owned() };
        return Err(ValueError::new(
            format!("an address to listen on cannot have a scheme such as {scheme:?}"),
            advice,
        ));
    }
    if let AddrError::Host(host) = &error
        && text.parse::<TargetAddr>().is_ok()
    {
        let port = text.rsplit_once(':').map_or("", |(_, port)| port);
        let advice = format!("write an IP address of this machine, or \":{port}\" for all of them");
        return Err(ValueError::new(
            format!("{host:?} is a name; a listener needs an address"),
            advice,
        ));
    }
    Err(address_advice::explain::<BindAddr>(text, &error))
}

/// Whether the address is reachable only from this machine.
pub fn is_local(address: &BindAddr) -> bool {
    match address {
        BindAddr::Ip(address) => address.ip().to_canonical().is_loopback(),
        BindAddr::Any(_) => false,
        BindAddr::Unix(_) => true,
    }
}

/// The form in which addresses are compared: `::ffff:10.0.0.1` and `10.0.0.1` are the same target.
pub fn key(address: &TargetAddr) -> TargetAddr {
    match address {
        TargetAddr::Ip(a) => TargetAddr::Ip(SocketAddr::new(a.ip().to_canonical(), a.port())),
        other => other.clone(),
    }
}

/// Like [`key`], but also ignores a name's final dot. With a search list, `db` and `db.` can
/// differ, but within one pool that is never intended.
pub fn normalized_key(address: &TargetAddr) -> TargetAddr {
    match key(address) {
        TargetAddr::Name { host, port } => {
            TargetAddr::Name { host: host.strip_suffix('.').unwrap_or(&host).into(), port }
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_of_plain_http_is_an_address() {
        for (url, address) in [
            ("http://127.0.0.1:8080", "127.0.0.1:8080"),
            ("http://127.0.0.1:8080/", "127.0.0.1:8080"),
            ("HTTP://web1", "web1:80"),
            ("http://web1:/", "web1:80"),
            ("http://[2001:db8::1]", "[2001:db8::1]:80"),
            ("http://[2001:db8::1]:81/", "[2001:db8::1]:81"),
            ("web1:80", "web1:80"),
            ("https://web1", "web1:443"),
            ("https://[2001:db8::1]:8443/", "[2001:db8::1]:8443"),
            ("unix:///run/a.sock", "unix:/run/a.sock"),
        ] {
            assert_eq!(target(url).map(|a| a.to_string()), Ok(address.to_owned()), "{url}");
        }
    }

    #[test]
    fn other_urls_are_rejected_with_advice() {
        for (url, message, advice) in [
            ("https://web1/x", "without a path such as \"/x\"", "write \"web1:443\""),
            ("http://web1/app", "without a path such as \"/app\"", "write \"web1:80\""),
            ("http://web1:81?a=b", "without a path such as \"?a=b\"", "write \"web1:81\""),
            ("tcp://db:5432", "without a scheme such as \"tcp\"", "write \"db:5432\""),
            ("tcp://db", "without a scheme such as \"tcp\"", "write HOST:PORT"),
            ("http://unix:/run/app.sock", "without a scheme", "write \"unix:/run/app.sock\""),
            ("http://", "neither an IP address nor a host name", ""),
            ("http://::1", "brackets", ""),
        ] {
            let value_error = target(url).unwrap_err();
            assert!(value_error.message.contains(message), "{url}: {value_error:?}");
            assert!(value_error.advice.unwrap_or_default().contains(advice), "{url}");
        }
    }

    #[test]
    fn listing_an_agent_suggests_discovery() {
        for text in ["agent:abc", "agent:00000000c0ffee00", "agent:0000000000000001"] {
            assert!(
                target(text).unwrap_err().advice.unwrap().contains("discover = { agents"),
                "{text}"
            );
        }
        assert!(target("agent:8080").is_ok());
        assert!(target("agent:99999").unwrap_err().message.contains("is not a port"));
        // The API receives addresses of existing agents, so this is a mistyped agent number.
        assert!(
            target_address("agent:abc").unwrap_err().to_string().contains("16 hexadecimal digits")
        );
    }

    #[test]
    fn a_password_is_not_repeated() {
        for text in
            ["http://admin:hunter2@web1:80", "http://admin:a/hunter2@web1", "admin:hunter2@web1:80"]
        {
            let value_error = target(text).unwrap_err();
            assert!(value_error.is_secret && !format!("{value_error:?}").contains("hunter2"));
        }
        assert!(target("unix:/run/@web.sock").is_ok());
    }

    #[test]
    fn target_address_errors_fit_on_one_line() {
        assert_eq!(target_address("http://web1/").map(|a| a.to_string()), Ok("web1:80".to_owned()));
        for (text, reported) in [
            (
                "unix:/run/a\nb.sock",
                "the address has a hidden character: \"unix:/run/a\\nb.sock\"; remove \"\\n\"",
            ),
            ("unix:/run/a\u{202e}b", "\\u{202e}"),
            ("https://web1", "for the whole pool, in [pool.NAME.tls]; write \"web1:443\""),
            ("web1", "the port is missing"),
        ] {
            let error = target_address(text).unwrap_err().to_string();
            assert!(error.contains(reported) && !error.contains(['\n', '\u{202e}']), "{error}");
        }
        assert!(!target_address("me:hunter2@web1:80").unwrap_err().to_string().contains("hunter2"));
    }

    #[test]
    fn an_address_to_listen_on_has_no_scheme() {
        let value_error = bind("http://0.0.0.0:80/").unwrap_err();
        assert_eq!(value_error.advice.as_deref(), Some("write \"0.0.0.0:80\""));
        assert_eq!(
            bind("https://web1:80").unwrap_err().advice.as_deref(),
            Some("write ADDRESS:PORT")
        );
    }

    #[test]
    fn advice_fits_the_mistake() {
        for (text, expected) in [
            ("[::1]", "the port is missing; write \"[::1]:PORT\""),
            ("[::1]:", "the port is missing; write \"[::1]:PORT\""),
            ("::1", "write \"[::1]:PORT\""),
            ("2001:db8::a", "write \"[2001:db8::a]:PORT\""),
            ("::1:80", "write \"[::1]:80\", or"),
            ("::1:50051", "write \"[::1]:50051\""),
            ("[::1:80", "write \"[::1]:80\""),
            ("[::1]80", "write \"[::1]:80\""),
            ("[10.0.0.1]:80", "write \"10.0.0.1:80\""),
            ("[::1]:80/x", "has a path; write \"[::1]:80\""),
            ("[::1]:99999", "\"99999\" is not a port"),
            ("a:80,b:80", "is 2 addresses"),
            ("10.0.0.1:80 10.0.0.2:80", "is 2 addresses"),
            ("/run/app.sock", "write \"unix:/run/app.sock\""),
            ("/run/@app", "write \"unix:/run/@app\""),
            ("unix//run/app.sock", "write \"unix:/run/app.sock\""),
            ("unix@/run/app.sock", "write \"unix:/run/app.sock\""),
            ("./app.sock", "its absolute path"),
            ("app.sock", "its absolute path"),
            (" 10.0.0.1:80", "write \"10.0.0.1:80\""),
            ("10.0.0.1:80;", "write \"10.0.0.1:80\""),
            ("10.0.0.1: 80", "has a space; write \"10.0.0.1:80\""),
            ("10.0.0.1:80/", "has a path; write \"10.0.0.1:80\""),
            ("server 10.0.0.1:80 weight=2;", "has other words; write \"10.0.0.1:80\""),
            ("10.0.0.1:http", "write \"10.0.0.1:80\""),
            ("10.0.0.1:80-89", "a range of ports"),
            ("10.0.0.0/24", "is a network"),
            ("8080:80", "two ports"),
            ("10.0.0.1:8080:80", "two ports"),
            ("${HOST}:80", "not expanded"),
            ("99999", "ports are 1 to 65535"),
        ] {
            for error in [target(text).unwrap_err(), bind(text).unwrap_err()] {
                assert!(error.to_string().contains(expected), "{text}: {error}");
            }
        }
        for (text, expected) in [
            (":8081", "\"127.0.0.1:8081\""),
            ("*:8081", "\"127.0.0.1:8081\""),
            ("http://a,http://b", "is 2 addresses"),
        ] {
            let error = target(text).unwrap_err();
            assert!(error.to_string().contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn a_bare_port_gets_advice() {
        assert!(bind("8080").unwrap_err().to_string().contains("write \":8080\""));
        assert!(target("8080").unwrap_err().to_string().contains("\"127.0.0.1:8080\""));
        assert!(!target("99999").unwrap_err().to_string().contains("only a port"));
    }
}
