//! Tokens, passwords and an authentication service.

use evenkeel_testkit::{Client, Config, Evenkeel, Origin, Response};

pub const KEYS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/real/tokens/one.pem");
pub const USERS: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/configuration/config/tests/golden/tls/users");
/// `anna:secret` and `anna:wrong`.
pub const PASSWORD: &str = "authorization: Basic YW5uYTpzZWNyZXQ=";
pub const WRONG_PASSWORD: &str = "authorization: Basic YW5uYTp3cm9uZw==";

/// `anna` is in the group `staff` and has the scopes `read` and `write`, `otto` only has `read`,
/// and the token of `eve` is for the audience `bank` instead of `shop`.
pub fn token(name: &str) -> &'static str {
    let mut lines = include_str!("../e2e/real/tokens/tokens").lines();
    lines.find_map(|line| line.strip_prefix(name)).unwrap().trim()
}

pub fn bearer(name: &str) -> String {
    format!("authorization: Bearer {}", token(name))
}

/// A listener that verifies tokens for the audience `shop`, with further keys of `jwt`.
pub fn with_jwt(origin: &Origin, keys: &str) -> Config {
    Config::http()
        .target(origin)
        .listener(format!("jwt = {{ public_key = '{KEYS}', audience = 'shop', {keys} }}"))
}

/// Adds routes to the pool `app`, each with its path and its keys.
pub fn with_routes(config: Config, routes: &[(&str, &str)]) -> Config {
    routes.iter().fold(config, |config, (path, keys)| {
        config.route(format!("path = '{path}'"), format!("pool = 'app'\n{keys}"))
    })
}

/// A service that approves every request as `x-auth-user: anna`.
pub fn auth_service() -> Origin {
    let service = Origin::start("auth");
    service.set(|service| service.headers = vec![("x-auth-user".into(), "anna".into())]);
    service
}

pub fn get(proxy: &Evenkeel, path: &str, fields: &[&str]) -> Response {
    let fields: String = fields.iter().flat_map(|field| [field, "\r\n"]).collect();
    let mut client = Client::connect(proxy.web());
    client.send(format!("GET {path} HTTP/1.1\r\nhost: admin.test\r\n{fields}\r\n"));
    client.response("GET")
}

/// The values of a header in the last request that a server got, also with `_` for `-`.
pub fn received(server: &Origin, name: &str) -> Vec<String> {
    let head = server.journal().last().unwrap().head.unwrap();
    let named =
        head.headers.iter().filter(|(own, _)| own.replace('_', "-").eq_ignore_ascii_case(name));
    named.map(|(_, value)| value.clone()).collect()
}
