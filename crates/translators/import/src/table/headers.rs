//! The keys that change headers.

use evenkeel_http_filters::HeaderRules;

use super::{HeaderChange, KeyValue, REPLACEMENT, Table};
use crate::statement::{Line, Status};
use crate::values::{is_bare, key, list, text};

impl Table {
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

    /// Replaces the first match in each value of a target's header, after all earlier replacements.
    pub(crate) fn replace_in_response(&mut self, name: &str, regex: &str, to: &str, line: &Line) {
        let number = self.part(&[REPLACEMENT]).entries.len();
        let entry =
            format!("{{ name = {}, match = {}, to = {} }}", text(name), text(regex), text(to));
        self.set(&format!("{REPLACEMENT}{number}"), entry, line);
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
}
