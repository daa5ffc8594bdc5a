//! Settings that several dialects translate in the same way.

use super::{KeyValue, MAX_TIMEOUT_MS, PATH_REWRITES, RESPONSE_TIMEOUT, RuleResult, Table};
use crate::statement::{Line, Status};
use crate::values::{duration, is_bare, key, list, text};

impl Table {
    /// Adds `name=value` to the query.
    pub(crate) fn set_parameter(&mut self, pair: &str, line: &Line) -> RuleResult {
        // `rewrite.query` would escape a part of the path a second time.
        let fixed = pair.split_once('=').filter(|_| !pair.contains(['$', '{', '%', '+']));
        let (name, value) = fixed
            .ok_or_else(|| Self::closed(line, "only fixed parameters can be added to a query"))?;

        self.set(&format!("rewrite.query.set.{}", key(name)), text(value), line);
        Ok(())
    }

    /// Sets a timeout that the original has for parts of a listener to the longest of them.
    pub(crate) fn set_longest(&mut self, key: &str, times_ms: &[(u64, Line)]) {
        let Some((longest, line)) = times_ms.iter().max_by_key(|(ms, _)| *ms) else { return };
        let longest = longest.min(&MAX_TIMEOUT_MS);
        self.set(key, duration(*longest), line);
        for (_, line) in times_ms.iter().filter(|(ms, _)| ms != longest) {
            line.note(
                Status::Changed,
                &format!(
                    "there is only one `{key}`, of at most a day; {} is used",
                    duration(*longest)
                ),
            );
        }
    }

    /// Makes a pool choose its target by these parts of a request.
    pub(crate) fn set_hash(&mut self, parts: &[impl AsRef<str>], line: &Line) {
        let parts = parts.iter().map(|part| match part.as_ref() {
            "header:host" => "host",
            other => other,
        });
        self.set(key!("algorithm"), text("consistent-hash"), line);
        self.set(key!("hash_by"), list(parts), line);
        line.note(Status::Changed, "a value may get another target than before, and a request without it is hashed by its client's address");
    }

    /// Raises a listener's limits for request heads, if the original's are higher.
    pub(crate) fn set_head_limit(&mut self, bytes: u64, line: &Line) {
        const DEFAULT_HEAD_BYTES: u64 = 16 << 10;
        if bytes > DEFAULT_HEAD_BYTES {
            self.set(key!("http.max_head_bytes"), bytes.min(1 << 20), line);
            // The target must leave room for the rest of the head.
            self.set(key!("http.max_target_bytes"), (bytes - 1_024).min(64 << 10), line);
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
        let mut routes: Vec<_> = routes.filter(|route| route.has(key!("pool"))).collect();
        let first = routes.first().map(|route| &route.entries);
        let found = first.and_then(|all| all.iter().find(|entry| entry.key == RESPONSE_TIMEOUT));
        let Some(KeyValue { value, line, .. }) = found.cloned() else { return };
        if routes.iter().all(|route| route.value(RESPONSE_TIMEOUT) == Some(value.as_str())) {
            self.set(RESPONSE_TIMEOUT, value, &line);
            routes.iter_mut().for_each(|route| route.unset(RESPONSE_TIMEOUT));
        }
    }

    /// Gives a route a cache with these keys. The client's address is in no original's key, and would keep
    /// clients from sharing anything.
    pub(crate) fn set_cache(&mut self, keys: &Self, line: &Line) {
        let with_address = self.entries.iter().filter(|entry| entry.value.contains("{client_"));
        let names: Vec<String> = with_address
            .filter_map(|entry| entry.key.strip_prefix("headers.request.")?.split_once('.'))
            .map(|(_, name)| name.to_owned())
            .filter(|name| name.chars().all(is_bare))
            .collect();

        self.cite(line);
        self.extend(keys);
        if !names.is_empty() {
            self.set(key!("cache.ignore_headers"), list(names), line);
        }
        if !self.has("cache") {
            self.set(key!("cache"), true, line);
        }
    }

    /// Notes the lines for which a route uses the canonical path instead of the client's.
    pub(crate) fn note_canonical_paths(&self) {
        for KeyValue { key, value, line } in &self.entries {
            if PATH_REWRITES.contains(&key.as_str()) {
                line.note(
                    Status::Changed,
                    "the new path is normalized, and one with `..` may be rejected",
                );
            } else if key != "respond.body" && value.contains("{path}") {
                line.note(Status::Changed, "this has the canonical path: `/a%2Eb` becomes `/a.b`, and `/a/../b` becomes `/b`");
            }
        }
    }
}
