//! The keys for what browsers get: static files, error pages and the redirect below a prefix.

use super::{Backends, CERTIFICATES, KeyCase};

const ADD_SLASH: &str = "route.rewrite_response.add_slash";

/// Whether a key of a listener is one of them.
pub(super) fn covers(key: &str) -> bool {
    ["errors", "route.errors", "route.files.", "route.respond.file", ADD_SLASH]
        .iter()
        .any(|own| key.starts_with(own))
}

impl Backends {
    pub(super) fn page(&self, key: &str) -> KeyCase {
        let routed = |keys: &str| self.base().route("path = '/r/**'", keys);
        if key == ADD_SLASH {
            let after = routed(
                "pool = 'app'\nrewrite.strip_prefix = '/r'\nrewrite_response.add_slash = true",
            );
            return self.observable(after, |world| world.get("/r").status == 308);
        }
        if key.contains("type") {
            let types = if key.ends_with("default_type") {
                "types = {}, default_type"
            } else {
                "types.crt"
            };
            let after = routed(&format!(
                "files = {{ root = '{CERTIFICATES}', fallback = 'ca.crt', {types} = 'a/b' }}"
            ));
            return self
                .observable(after, |world| world.get("/r").header("content-type") == Some("a/b"));
        }
        let file = format!("{CERTIFICATES}/ca.crt");
        let errors = format!("errors = {{ pages.5xx = '{file}', replace = true }}");
        let after = match key.split('.').collect::<Vec<_>>()[..] {
            ["errors", ..] => routed("pool = 'failing'").listener(errors),
            [_, "errors", ..] => routed(&format!("pool = 'failing'\n{errors}")),
            [_, "respond", ..] => routed(&format!("respond = {{ status = 200, file = '{file}' }}")),
            _ => routed(&format!(
                "files = {{ root = '{CERTIFICATES}', index = 'a', fallback = 'ca.crt', precompressed = false }}"
            )),
        };
        self.observable(after.add_pool("failing", [&self.broken], ""), |world| {
            world
                .request("GET /r HTTP/1.1\r\nhost: a\r\naccept: text/html\r\n\r\n")
                .text()
                .contains("CERTIFICATE")
        })
    }
}
