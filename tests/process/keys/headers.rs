//! Keys that change header fields. Listeners and routes have the same.

use super::{Around, Trial, World, from};

/// Whether a key of a listener is one of them.
pub(super) fn is_about(key: &str) -> bool {
    matches!(
        key.trim_start_matches("route.").split('.').next(),
        Some("headers" | "cors" | "security_headers")
    )
}

impl Around {
    pub(super) fn headers(&self, key: &str) -> Option<Trial> {
        let with = |line: &str| match key.starts_with("route.") {
            true => self.base().route("path = '/r'", format!("pool = 'other'\n{line}")),
            false => self.base().listener(line).route("path = '/r'", "pool = 'other'"),
        };
        let key = key.trim_start_matches("route.");
        let seen =
            |value: &str, seen: fn(&World) -> bool| from(with(""), with(&format!("{key} = {value}")), seen);
        let told = |value: &str| self.told(with(&format!("{key} = {value}")));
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
            "security_headers" => {
                seen("true", |world| world.get("/r").header("x-content-type-options") == Some("nosniff"))
            }
            "cors" => seen("true", |world| {
                let answer = world.ask("GET /r HTTP/1.1\r\nhost: a\r\norigin: https://a.test\r\n\r\n");
                answer.header("access-control-allow-origin") == Some("*")
            }),
            "cors.origins" => told("'https://a.test'"),
            "cors.methods" => told("'PUT'"),
            "cors.headers" | "cors.expose" => told("'x-a'"),
            "cors.credentials" => told("true\ncors.origins = 'https://a.test'"),
            "cors.max_age" => told("'1h'"),
            _ => return None,
        })
    }
}
