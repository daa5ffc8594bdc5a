//! Keys that change header fields. Listeners and routes have the same.

use super::{Backends, Fixture, KeyCase, from};

/// Whether a key of a listener is one of them.
pub(super) fn covers(key: &str) -> bool {
    matches!(
        key.trim_start_matches("route.").split('.').next(),
        Some("headers" | "cors" | "security_headers")
    )
}

impl Backends {
    pub(super) fn headers(&self, key: &str) -> Option<KeyCase> {
        let with = |line: &str| match key.starts_with("route.") {
            true => self.base().route("path = '/r'", format!("pool = 'other'\n{line}")),
            false => self.base().listener(line).route("path = '/r'", "pool = 'other'"),
        };
        let key = key.trim_start_matches("route.");
        let seen = |value: &str, seen: fn(&Fixture) -> bool| {
            from(with(""), with(&format!("{key} = {value}")), seen)
        };
        let allows = |others: &str,
                      value: &str,
                      method: &'static str,
                      header: &'static str,
                      part: &'static str| {
            from(with(others), with(&format!("{others}\n{key} = {value}")), move |world| {
                let requests =
                    if method == "OPTIONS" { "access-control-request-method: GET\r\n" } else { "" };
                let head = format!(
                    "{method} /r HTTP/1.1\r\nhost: a\r\norigin: https://a.test\r\n{requests}\r\n"
                );
                world
                    .request(&head)
                    .header(&format!("access-control-{header}"))
                    .is_some_and(|output| output.contains(part))
            })
        };
        let site = "cors.origins = 'https://a.test'";
        Some(match key {
            "headers.request.set" | "headers.request.add" => {
                seen("{ x-tea = '1' }", |world| world.other_gets("x-tea") == Some("1".into()))
            }
            "headers.request.remove" => {
                seen("'x-forwarded-for'", |world| world.other_gets("x-forwarded-for").is_none())
            }
            "headers.response.set" | "headers.response.add" => {
                seen("{ x-tea = '1' }", |world| world.get("/r").header("x-tea") == Some("1"))
            }
            "headers.response.remove" => {
                seen("'x-origin'", |world| world.get("/r").header("x-origin").is_none())
            }
            _ if key.starts_with("headers.response.replace.") => {
                let rule = |regex: &str| {
                    with(&format!(
                        "headers.response.replace = [{{ name = 'x-origin', match = '{regex}', to = '{{method}} {{path}}' }}]"
                    ))
                };
                from(rule("^$"), rule(".+"), |world| {
                    world.get("/r").header("x-origin") == Some("GET /r")
                })
            }
            "headers.response.by_status.from_target" => {
                let rule = |is: bool| {
                    with(&format!(
                        "headers.response.by_status = [{{ status = '200', from_target = {is}, set.x-a = '1' }}]"
                    ))
                };
                from(rule(false), rule(true), |world| world.get("/r").header("x-a").is_some())
            }
            _ if key.starts_with("headers.response.by_status.") => {
                let rule = |status: u16| {
                    with(&format!(
                        "headers.response.by_status = [{{ status = '{status}', set.x-a = '1', add.x-b = '2', remove = 'x-origin' }}]"
                    ))
                };
                from(rule(404), rule(200), |world| {
                    let response = world.get("/r");
                    ["x-a", "x-b", "x-origin"].map(|name| response.header(name))
                        == [Some("1"), Some("2"), None]
                })
            }
            "security_headers" => seen("true", |world| {
                world.get("/r").header("x-content-type-options") == Some("nosniff")
            }),
            "cors" => seen("true", |world| {
                let response =
                    world.request("GET /r HTTP/1.1\r\nhost: a\r\norigin: https://a.test\r\n\r\n");
                response.header("access-control-allow-origin") == Some("*")
            }),
            "cors.origins" => allows("", "'https://a.test'", "GET", "allow-origin", "a.test"),
            "cors.methods" => allows(site, "['GET', 'PURGE']", "OPTIONS", "allow-methods", "PURGE"),
            "cors.headers" => allows(site, "'x-a'", "OPTIONS", "allow-headers", "x-a"),
            "cors.expose" => allows(site, "'x-a'", "GET", "expose-headers", "x-a"),
            "cors.credentials" => allows(site, "true", "GET", "allow-credentials", "true"),
            "cors.max_age" => allows(site, "'77s'", "OPTIONS", "max-age", "77"),
            _ => return None,
        })
    }

    pub(super) fn compress(&self, key: &str) -> Option<KeyCase> {
        let with = |value: &str| {
            let base = self.base().add_pool("wordy", [&self.long_head], "");
            let line = format!("compress = {value}");
            match key.starts_with("route.") {
                true => base.route("path = '/r'", format!("pool = 'wordy'\n{line}")),
                false => base.listener(line).route("path = '/r'", "pool = 'wordy'"),
            }
        };
        if key.ends_with(".level") {
            return Some(from(with("true"), with("{ level = 'fastest' }"), |world| {
                let get = "GET /r HTTP/1.1\r\nhost: a\r\naccept-encoding: gzip\r\nx-answer-bytes: 2000\r\n\r\n";
                // XFL in the gzip header (RFC 1952).
                world.request(get).body[8] == 4
            }));
        }
        // With each of these values, the response is not compressed.
        let before = match key.trim_start_matches("route.") {
            "compress" => "false",
            "compress.algorithms" => "{ algorithms = ['br'] }",
            "compress.min_bytes" => "{ min_bytes = '9KiB' }",
            "compress.types" => "{ types = ['text/css'] }",
            _ => return None,
        };
        Some(from(with(before), with("true"), |world| {
            let get = "GET /r HTTP/1.1\r\nhost: a\r\naccept-encoding: gzip\r\nx-answer-bytes: 2000\r\n\r\n";
            world.request(get).header("content-encoding") == Some("gzip")
        }))
    }
}
