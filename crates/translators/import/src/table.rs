//! Keys with their values, and the lines that they come from.

mod block;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::rc::Rc;

use evenkeel_http_filters::HeaderRules;
use evenkeel_translation::fail_closed::STATUS_IN_FILES;

pub(crate) use self::block::{Block, Item, Origin, Style, commented_list};
use crate::statement::{Line, Status};
use crate::values::{duration, is_bare, key, list, text};

/// What all our timeouts allow.
pub(crate) const MAX_TIMEOUT_MS: u64 = 24 * 60 * 60 * 1_000;
/// A key of both listeners and routes.
const RESPONSE_TIMEOUT: &str = "timeouts.response";

/// The keys that change the path.
pub(crate) const PATH_REWRITES: [&str; 3] =
    ["rewrite.strip_prefix", "rewrite.regex", "rewrite.add_prefix"];
/// The statuses for which nginx adds headers unless it is told `always`.
const SUCCESS: &str = "200,201,204,206,301-304,307,308";
/// The sides of [`Table::header`] that become entries of `by_status`, with their statuses and `from_target`.
const STATUS_SIDES: [(&str, &str, Option<bool>); 5] = [
    ("local", "100-599", Some(false)),
    ("target", "100-599", Some(true)),
    ("local-success", SUCCESS, Some(false)),
    ("target-success", SUCCESS, Some(true)),
    ("success", SUCCESS, None),
];
/// Begins the keys that become entries of `headers.response.replace`.
const REPLACEMENT: &str = "headers.replace.";

/// `Err` is a local response that ends processing.
pub(crate) type RuleResult<T = ()> = Result<T, Table>;

/// A table of the result. Keys may be dotted; values are TOML.
#[derive(Debug, Clone, Default)]
pub(crate) struct Table {
    /// What the table as a whole comes from.
    lines: Vec<Line>,
    /// The addresses of `lines`.
    cited: BTreeSet<usize>,
    entries: Vec<KeyValue>,
    /// The names in `headers.SIDE.remove`.
    removed: Vec<(&'static str, String, Line)>,
}

#[derive(Debug, Clone)]
struct KeyValue {
    key: String,
    value: String,
    line: Line,
}

impl Table {
    /// A local response.
    pub(crate) fn response(status: u64, line: &Line) -> Self {
        let mut table = Self::default();
        table.set(key!("respond.status"), status, line);
        table
    }

    /// A rejection in place of a line that cannot be translated.
    pub(crate) fn closed(line: &Line, why: &str) -> Self {
        line.note(Status::Closed, why);
        Self::response(STATUS_IN_FILES, line)
    }

    pub(crate) fn cite(&mut self, line: &Line) {
        if self.cited.insert(Rc::as_ptr(line).addr()) {
            self.lines.push(line.clone());
        }
    }

    /// Cites what another table as a whole comes from.
    pub(crate) fn cite_lines(&mut self, other: &Self) {
        other.lines.iter().for_each(|line| self.cite(line));
    }

    /// Cites all that another table comes from.
    pub(crate) fn cite_all(&mut self, other: &Self) {
        other
            .lines
            .iter()
            .chain(other.entries.iter().map(|entry| &entry.line))
            .for_each(|line| self.cite(line));
    }

    pub(crate) fn set(&mut self, key: &str, value: impl Display, line: &Line) {
        self.entries.retain(|entry| entry.key != key);
        self.entries.push(KeyValue {
            key: key.to_owned(),
            value: value.to_string(),
            line: line.clone(),
        });
    }

    pub(crate) fn value(&self, key: &str) -> Option<&str> {
        self.entries.iter().find(|entry| entry.key == key).map(|entry| &*entry.value)
    }

    /// The value of a key without its quotes. Escapes stay as they are written.
    pub(crate) fn string(&self, key: &str) -> Option<&str> {
        Some(self.value(key)?.trim_matches(['"', '\'']))
    }

    /// The line that a key comes from.
    pub(crate) fn line(&self, key: &str) -> Option<&Line> {
        self.entries.iter().find(|entry| entry.key == key).map(|entry| &entry.line)
    }

    /// `replace` gets each key with its value and its line, and may return another value.
    pub(crate) fn replace_values(&mut self, replace: impl Fn(&str, &str, &Line) -> Option<String>) {
        for KeyValue { key, value, line } in &mut self.entries {
            if let Some(new) = replace(key, value, line) {
                *value = new;
            }
        }
    }

    /// Whether a key begins like this.
    pub(crate) fn has(&self, beginning: &str) -> bool {
        self.entries.iter().any(|entry| entry.key.starts_with(beginning))
    }

    /// Removes the keys that begin like this.
    pub(crate) fn unset(&mut self, beginning: &str) {
        self.entries.retain(|entry| !entry.key.starts_with(beginning));
    }

    pub(crate) fn extend(&mut self, other: &Self) {
        self.cite_lines(other);
        other.entries.iter().for_each(|entry| self.set(&entry.key, &entry.value, &entry.line));

        self.removed
            .retain(|own| !other.removed.iter().any(|new| (new.0, &new.1) == (own.0, &own.1)));
        self.removed.extend_from_slice(&other.removed);
    }

    /// The keys that begin with one of these.
    pub(crate) fn part(&self, beginnings: &[&str]) -> Self {
        let with =
            |beginning| self.entries.iter().filter(move |entry| entry.key.starts_with(beginning));
        Self {
            entries: beginnings.iter().copied().flat_map(with).cloned().collect(),
            ..Self::default()
        }
    }

    /// Removes the keys that begin like this, with the header removals below them, and returns both.
    pub(crate) fn take(&mut self, beginning: &str) -> Self {
        let entries = self.entries.extract_if(.., |entry| entry.key.starts_with(beginning));
        let removed = self
            .removed
            .extract_if(.., |(side, ..)| format!("headers.{side}").starts_with(beginning));
        Self { entries: entries.collect(), removed: removed.collect(), ..Self::default() }
    }

    /// Accounts for the lines of keys that an equal table has in the result.
    pub(crate) fn mark_cited(&self) {
        let lines = self.entries.iter().map(|entry| &entry.line);
        lines.chain(self.removed.iter().map(|(.., line)| line)).for_each(|line| drop(line.cite()));
    }

    /// Adds `name=value` to the query.
    pub(crate) fn set_parameter(&mut self, pair: &str, line: &Line) -> RuleResult {
        // `rewrite.query` would escape a part of the path a second time.
        let fixed = pair.split_once('=').filter(|_| !pair.contains(['$', '{', '%', '+']));
        let (name, value) = fixed
            .ok_or_else(|| Self::closed(line, "only fixed parameters can be added to a query"))?;

        self.set(&format!("rewrite.query.set.{}", key(name)), text(value), line);
        Ok(())
    }

    /// Keeps its response headers for the responses of targets, and gives the others those of `local`.
    pub(crate) fn add_local_headers(&mut self, local: &Self) {
        for (side, suffix) in [("headers.response.", ""), ("headers.success.", "-success")] {
            let parts = [("target", self.part(&[side])), ("local", local.part(&[side]))];
            if parts[0].1.content() == parts[1].1.content() {
                parts[1].1.mark_cited();
                continue;
            }

            self.unset(side);
            for (source, part) in parts {
                for KeyValue { key, value, line } in part.entries {
                    self.set(
                        &key.replacen(side, &format!("headers.{source}{suffix}."), 1),
                        value,
                        &line,
                    );
                }
            }
        }
    }

    /// Replaces the first match in each value of a target's header, after all earlier replacements.
    pub(crate) fn replace_in_response(&mut self, name: &str, regex: &str, to: &str, line: &Line) {
        let number = self.part(&[REPLACEMENT]).entries.len();
        let entry =
            format!("{{ name = {}, match = {}, to = {} }}", text(name), text(regex), text(to));
        self.set(&format!("{REPLACEMENT}{number}"), entry, line);
    }

    /// A table from the same lines that has only this key.
    pub(crate) fn replaced_by(&self, key: &str, value: &str) -> Self {
        let mut table =
            Self { lines: self.lines.clone(), cited: self.cited.clone(), ..Self::default() };
        self.entries.iter().for_each(|entry| table.set(key, value, &entry.line));
        table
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

    /// Changes a header of the `request` or the `response` (or only of those with `success`), after all earlier changes.
    pub(crate) fn header(
        &mut self,
        side: &'static str,
        name: &str,
        change: HeaderChange,
        line: &Line,
    ) {
        let name = match (HeaderRules::name(name), &change) {
            (Ok(name), _) => name,
            (_, HeaderChange::Set(host))
                if side == "request" && name.eq_ignore_ascii_case("host") =>
            {
                return self.set(key!("rewrite.host"), text(host), line);
            }
            (Err(error), _) => return line.note(Status::Missing, &error.to_string()),
        };
        let [set, add] =
            ["set", "add"].map(|operation| format!("headers.{side}.{operation}.{}", key(&name)));
        let before = self.removed.len();
        self.removed.retain(|(of, known, _)| (*of, known.as_str()) != (side, &*name));
        let is_added = matches!(change, HeaderChange::Add(_)) && self.removed.len() == before;
        if !is_added {
            self.entries.retain(|entry| entry.key != set && entry.key != add);
        } else if self.value(&add).is_some() {
            return line.note(Status::Required, "a route can add only one value to a header");
        }
        match change {
            HeaderChange::Set(value) | HeaderChange::Add(value) => {
                self.set(if is_added { &add } else { &set }, text(value), line);
            }
            HeaderChange::Remove => self.removed.push((side, name.into(), line.clone())),
        }
    }

    /// Lets the target get a header of the service of `forward_auth` under this name.
    pub(crate) fn copy_auth_header(&mut self, of_service: &str, name: &str, line: &Line) {
        if of_service != name {
            let key = format!("{}.{}", key!("forward_auth.headers"), key(name));
            return self.set(&key, text(of_service), line);
        }

        let names = match self.value(key!("forward_auth.copy_headers")) {
            Some(earlier) => format!("{}, {}]", earlier.trim_end_matches(']'), text(name)),
            None => list([name]),
        };
        self.cite(line);
        self.set(key!("forward_auth.copy_headers"), names, line);
    }

    /// Limits the rules for these request headers to the service of `forward_auth`.
    pub(crate) fn limit_to_auth_service(&mut self, names: &[String], line: &Line) {
        if !names.is_empty() {
            self.set(key!("forward_auth.restore_headers"), list(names), line);
        }
    }

    /// The request headers in which its guards tell the target who the client is. Credentials are
    /// left out, since the guards need the client's own.
    pub(crate) fn identity_headers(&self) -> impl Iterator<Item = &str> {
        let names = self.entries.iter().flat_map(|KeyValue { key, value, .. }| {
            let names = match key.strip_prefix("forward_auth.headers.") {
                Some(name) => name,
                None if matches!(
                    &**key,
                    "forward_auth.copy_headers" | "basic_auth.user_header"
                ) =>
                {
                    value
                }
                None => "",
            };
            names.split(|c| !is_bare(c))
        });
        names.filter(|name| !matches!(*name, "" | "authorization" | "cookie"))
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

    /// The names of the request headers that it sets.
    pub(crate) fn set_request_headers(&self) -> impl Iterator<Item = &str> {
        let names =
            self.entries.iter().filter_map(|entry| entry.key.strip_prefix("headers.request.set."));
        names.map(|name| name.trim_matches('"'))
    }

    /// The names of the request headers that it sets, adds or removes.
    pub(crate) fn changed_request_headers(&self) -> impl Iterator<Item = &str> {
        let added =
            self.entries.iter().filter_map(|entry| entry.key.strip_prefix("headers.request.add."));
        let removed =
            self.removed.iter().filter(|(side, ..)| *side == "request").map(|(_, name, _)| &**name);
        self.set_request_headers().chain(added.map(|name| name.trim_matches('"'))).chain(removed)
    }

    pub(crate) fn removes_request_header(&self, name: &str) -> bool {
        self.removed.iter().any(|(side, removed, _)| *side == "request" && removed == name)
    }

    /// Stands in for a request header whose value cannot be translated. Targets may trust it, so
    /// clients must not set it.
    pub(crate) fn withhold(&mut self, name: &str, line: &Line) {
        if ["x-forwarded-host", "x-forwarded-proto"]
            .iter()
            .any(|own| name.eq_ignore_ascii_case(own))
        {
            return line.note(
                Status::Changed,
                "Evenkeel writes its own value; see `http.trust_forwarded`",
            );
        }
        if HeaderRules::name(name).is_err() {
            let is_host = name.eq_ignore_ascii_case("host");
            let status = if is_host { Status::Required } else { Status::Missing };
            return line.note(status, "this cannot be expressed");
        }
        line.note(
            Status::Required,
            "this cannot be expressed; the header is removed, so that clients cannot forge it",
        );
        self.header("request", name, HeaderChange::Remove, line);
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

    /// Its keys and values, without their source lines.
    pub(crate) fn content(&self) -> Vec<(&str, &str)> {
        let removed = self.removed.iter().map(|(side, name, _)| (*side, &**name));
        self.entries.iter().map(|entry| (&*entry.key, &*entry.value)).chain(removed).collect()
    }

    /// A line that it comes from.
    pub(crate) fn source(&self) -> Option<&Line> {
        self.entries.first().map(|entry| &entry.line).or(self.lines.last())
    }
}

/// A change of a header; values are templates.
#[derive(Clone)]
pub(crate) enum HeaderChange {
    Set(String),
    Add(String),
    Remove,
}
