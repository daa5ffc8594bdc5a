//! The keys for what browsers get: static files, error pages and the redirect below a prefix.

use std::fs;
use std::os::unix::fs::symlink;

use evenkeel_testkit::TempDir;

use super::{Backends, CERTIFICATES, KeyCase, from};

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
        if let Some(case) = self.file_lookup(key) {
            return case;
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

    /// The keys that decide what is served for a path, and as which type.
    fn file_lookup(&self, key: &str) -> Option<KeyCase> {
        let key = key.strip_prefix("route.files.")?;
        let (value, path, media_type) = match key {
            "extensions" => ("'txt'", "/r/a", "text/plain"),
            "listing" => ("true", "/r/", "text/html"),
            "charset" => ("'gbk'", "/r/a.txt", "text/plain; charset=gbk"),
            "extra_types" => ("{ txt = 'a/b' }", "/r/a.txt", "a/b"),
            "allow_links_to" => ("'{dir}'", "/r/link.txt", "text/plain"),
            _ => return None,
        };

        let root = TempDir::new();
        fs::create_dir(root.path().join("r")).unwrap();
        root.write("r/a.txt", "a");
        symlink(root.path().join("r/a.txt"), root.path().join("r/link.txt")).unwrap();

        let with = |line: &str| {
            self.base()
                .route("path = '/r/**'", root.expand(&format!("files.root = '{{dir}}'\n{line}")))
        };
        Some(from(with(""), with(&format!("files.{key} = {value}")), move |world| {
            // The folder must last as long as the case.
            let _root = &root;
            world.get(path).header("content-type").is_some_and(|own| own.starts_with(media_type))
        }))
    }
}
