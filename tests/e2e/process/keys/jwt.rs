//! The keys of `jwt`, in a listener and in a route.

use evenkeel_testkit::Config;

use super::{Backends, CERTIFICATES, KeyCase, from};

/// The public keys of a token issuer.
const PUBLIC_KEYS: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/protocols/auth/tests/jwt/keys.pem");

impl Backends {
    pub(super) fn jwt(&self, key: &str) -> Option<KeyCase> {
        let routed = |listener: &str, route: &str| -> Config {
            let route = format!("respond = {{ status = 200 }}\n{route}");
            self.base().listener(listener).route("path = '/r'", route)
        };
        if key == "route.jwt" {
            let closed = format!("jwt = {{ public_key = '{PUBLIC_KEYS}' }}");
            let after = routed(&closed, "jwt = false");
            return Some(from(routed(&closed, ""), after, |world| world.get("/r").status == 200));
        }
        if key == "route.jwt.inherit" {
            let open = format!("jwt = {{ public_key = '{PUBLIC_KEYS}', optional = true }}");
            let after = routed(&open, "jwt.inherit = false");
            return Some(from(routed(&open, ""), after, |world| world.get("/r").status == 401));
        }
        let after = match key.strip_prefix("route.jwt.") {
            Some(key) => routed("", &accepted(key)?),
            None => routed(&accepted(key.strip_prefix("jwt.")?)?, ""),
        };
        // Without a token, or without a key to verify it.
        Some(self.observable(after, |world| [401, 503].contains(&world.get("/r").status)))
    }
}

/// A table `jwt` with this key.
fn accepted(key: &str) -> Option<String> {
    let with = |more: &str| format!("public_key = '{PUBLIC_KEYS}', {more}");
    let keys = match key {
        "secret.env" => "secret = { env = 'COOKIE_SECRET' }".to_owned(),
        "secret.file" => "secret = { file = '{dir}/cookie-secret' }".to_owned(),
        "jwks" | "ca" | "refresh" => {
            format!("jwks = 'https://127.0.0.1:1/', ca = '{CERTIFICATES}/ca.crt', refresh = '1m'")
        }
        "openid" | "token.env" => {
            "openid = 'http://127.0.0.1:1', token.env = 'COOKIE_SECRET'".to_owned()
        }
        "token.file" => {
            "jwks = 'http://127.0.0.1:1/', token.file = '{dir}/cookie-secret'".to_owned()
        }
        "public_key" | "algorithms" => with("algorithms = 'RS256'"),
        "issuer" | "audience" | "leeway" => with("issuer = 'a', audience = 'b', leeway = '1s'"),
        "require" | "from" | "headers" => {
            with("require = { a = 'b' }, from = 'cookie:c', headers = { x-a = 'b' }")
        }
        "inherit" => with("inherit = false"),
        "optional" => with("optional = false"),
        _ => return None,
    };
    Some(format!("jwt = {{ {keys} }}"))
}
