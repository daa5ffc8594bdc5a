//! Settings that several dialects translate in the same way.

use super::{Entry, Key, RuleResult, Table};
use crate::statement::{Line, Status};
use crate::values::toml::printed;
use crate::values::{duration, inline_table, is_bare, list};

/// What all our timeouts allow.
pub(crate) const MAX_TIMEOUT_MS: u64 = 24 * 60 * 60 * 1_000;
/// The keys that change the path.
pub(crate) const PATH_REWRITES: [&str; 3] =
    [key!("rewrite.strip_prefix"), key!("rewrite.regex"), key!("rewrite.add_prefix")];
/// A key of both listeners and routes.
const RESPONSE_TIMEOUT: &str = key!("timeouts.response");

impl Key {
    /// The key that takes the `token` or the `secret` of a DNS provider from a `file` or from `env`.
    pub(crate) fn dns_secret(issuer: &str, secret: &str, source: &str) -> Self {
        let path = match (secret, source) {
            ("token", "file") => key!("issuer.NAME.dns.token.file"),
            ("token", _) => key!("issuer.NAME.dns.token.env"),
            (_, "file") => key!("issuer.NAME.dns.secret.file"),
            _ => key!("issuer.NAME.dns.secret.env"),
        };
        Self::named(path, issuer)
    }

    /// The key for a header of a pool's probes.
    pub(crate) fn probe_header(name: &str) -> Self {
        if name.eq_ignore_ascii_case("host") {
            return key!("health.host").into();
        }
        Self::named(key!("health.headers.NAME"), name)
    }
}

impl Table {
    pub(crate) fn redirect(to: &str, status: u64, line: &Line) -> Self {
        let mut table = Self::default();
        table.set(key!("redirect"), inline_table([("to", to)]).with("status", status), line);
        table
    }

    /// Adds `name=value` to the query.
    pub(crate) fn set_parameter(&mut self, pair: &str, line: &Line) -> RuleResult {
        // `rewrite.query` would escape a part of the path a second time.
        if !pair.contains(['$', '{', '%', '+'])
            && let Some((name, value)) = pair.split_once('=')
        {
            self.set(Key::named(key!("rewrite.query.set.NAME"), name), value, line);
            return Ok(());
        }
        Err(Self::closed(line, "only fixed parameters can be added to a query"))
    }

    /// Sets a timeout that the original has for parts of a listener to the longest of them.
    pub(crate) fn set_longest(&mut self, key: &'static str, times_ms: &[(u64, Line)]) {
        let Some((longest, line)) = times_ms.iter().max_by_key(|(ms, _)| *ms) else { return };
        let longest = longest.min(&MAX_TIMEOUT_MS);
        self.set(key, duration(*longest), line);

        let used = printed(&duration(*longest));
        let why = format!("there is only one `{key}`, of at most a day; {used} is used");
        for (_, line) in times_ms.iter().filter(|(ms, _)| ms != longest) {
            line.note(Status::Changed, &why);
        }
    }

    /// Makes a pool choose its target by these parts of a request.
    pub(crate) fn set_hash(&mut self, parts: &[impl AsRef<str>], line: &Line) {
        let parts = parts.iter().map(|part| match part.as_ref() {
            "header:host" => "host",
            other => other,
        });
        self.set(key!("algorithm"), "consistent-hash", line);
        self.set(key!("hash_by"), list(parts), line);
        line.note(Status::Changed, "a value may get another target than before, and a request without it is hashed by its client's address");
    }

    /// Raises a listener's limits for request heads, if the original's are higher.
    pub(crate) fn set_head_limit(&mut self, bytes: u64, line: &Line) {
        self.set_head_buffers(1, bytes, line);
    }

    /// The same for a head that may fill several buffers, while its URL must fit into one.
    pub(crate) fn set_head_buffers(&mut self, count: u64, buffer_bytes: u64, line: &Line) {
        const MAX_HEAD_BYTES: u64 = 1 << 20;
        const DEFAULT_HEAD_BYTES: u64 = 16 << 10;
        const MAX_TARGET_BYTES: u64 = 64 << 10;

        let bytes = count.saturating_mul(buffer_bytes);
        if buffer_bytes > MAX_TARGET_BYTES || bytes > MAX_HEAD_BYTES {
            line.note(Status::Required, "a URL can have at most 64 KiB, and a head 1 MiB");
        }
        if bytes > DEFAULT_HEAD_BYTES {
            self.set(key!("http.max_head_bytes"), bytes.min(MAX_HEAD_BYTES), line);
            // The target must leave room for the rest of the head.
            self.set(key!("http.max_target_bytes"), (bytes - 1_024).min(MAX_TARGET_BYTES), line);
        } else if !self.has(key!("http.max_head_bytes")) {
            // The original's higher defaults must not replace a limit that it has lowered.
            self.set(key!("http.max_head_bytes"), DEFAULT_HEAD_BYTES, line);
            self.set(key!("http.max_target_bytes"), DEFAULT_HEAD_BYTES - 1_024, line);
        }
    }

    /// Sets the response timeout of a route, if the original has one.
    pub(crate) fn set_response_timeout(&mut self, time_ms: Option<(u64, Line)>) {
        let Some((ms, line)) = time_ms else { return };
        if ms > MAX_TIMEOUT_MS {
            line.note(Status::Changed, "a timeout can be at most a day");
        }
        self.set(RESPONSE_TIMEOUT, duration(ms.min(MAX_TIMEOUT_MS)), &line);
    }

    /// Moves the response timeout from the routes to this listener, if all that forward have the
    /// same.
    pub(crate) fn share_response_timeout<'t>(
        &mut self,
        routes: impl Iterator<Item = &'t mut Self>,
    ) {
        let routes: Vec<_> = routes.filter(|route| route.has(key!("pool"))).collect();
        let Some(first) = routes.first() else { return };
        let Some(timeout) = first.entry(RESPONSE_TIMEOUT).cloned() else { return };

        if routes.iter().all(|route| route.value(RESPONSE_TIMEOUT) == Some(&timeout.value)) {
            self.set(RESPONSE_TIMEOUT, timeout.value, &timeout.line);
            for route in routes {
                route.unset(RESPONSE_TIMEOUT);
            }
        }
    }

    /// Gives a route a cache with these keys. The client's address is in no original's key, and would keep
    /// clients from sharing anything.
    pub(crate) fn set_cache(&mut self, keys: &Self, line: &Line) {
        let mut names = Vec::new();
        for header in self.within(key!("headers.request")) {
            if header.mentions("{client_") && header.key.name.chars().all(is_bare) {
                names.push(header.key.name.clone());
            }
        }

        self.cite(line);
        self.extend(keys);
        if !names.is_empty() {
            self.set(key!("cache.ignore_headers"), list(names), line);
        }
        if !self.has(key!("cache")) {
            self.set(key!("cache"), true, line);
        }
    }

    /// Notes the lines for which a route uses the canonical path instead of the client's.
    pub(crate) fn note_canonical_paths(&self) {
        for entry @ Entry { key, line, .. } in &self.entries {
            if PATH_REWRITES.contains(&key.path) {
                line.note(
                    Status::Changed,
                    "the new path is normalized, and one with `..` may be rejected",
                );
            } else if key.path != key!("respond.body") && entry.mentions("{path}") {
                line.note(Status::Changed, "this has the canonical path: `/a%2Eb` becomes `/a.b`, and `/a/../b` becomes `/b`");
            }
        }
    }
}
