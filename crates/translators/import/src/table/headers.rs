//! The keys that change headers.
//!
//! The originals change a header step by step, and a route has only the outcome of those steps:
//! "remove `x`, then add `x: 1`" becomes `set.x = "1"`.

use evenkeel_http_filters::HeaderRules;

use super::{Entry, Item, Key, Style, Table};
use crate::statement::{Line, Status};
use crate::values::{inline_table, list};

/// The headers of a proxy in front that nginx and HAProxy pass on, and that we replace by default.
const PROXY_HEADERS: [&str; 2] = ["x-forwarded-host", "x-forwarded-proto"];
const FORWARDED_NOTE: &str = "no rule can set this header; to send Evenkeel's own, take it out of `headers.request.remove`, and see `http.trust_forwarded`";
/// The statuses for which nginx adds headers unless it is told `always`.
const SUCCESS: &str = "200,201,204,206,301-304,307,308";
/// Each element of this list is an entry, which is named after its position.
const REPLACE: &str = key!("headers.response.replace");
/// The elements of `headers.response.by_status`, in their order.
const BY_STATUS: [Responses; 5] = [
    Responses { from_target: Some(false), only_success: false },
    Responses { from_target: Some(true), only_success: false },
    Responses { from_target: Some(false), only_success: true },
    Responses { from_target: Some(true), only_success: true },
    Responses { from_target: None, only_success: true },
];
const SET_REQUEST: &str = key!("headers.request.set.NAME");
const ADD_REQUEST: &str = key!("headers.request.add.NAME");
const REMOVE_REQUEST: &str = key!("headers.request.remove");
const SET_RESPONSE: &str = key!("headers.response.set.NAME");
const ADD_RESPONSE: &str = key!("headers.response.add.NAME");
const REMOVE_RESPONSE: &str = key!("headers.response.remove");

/// A change of a header; values are templates.
#[derive(Clone)]
pub(crate) enum HeaderChange {
    Set(String),
    Add(String),
    Remove,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Request,
    Response,
    /// Only the responses with a status in [`SUCCESS`].
    Success,
}

/// The responses that get a header. The default is all.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Responses {
    from_target: Option<bool>,
    only_success: bool,
}

impl Side {
    /// The keys that set, add and remove a header.
    fn keys(self, name: &str) -> [Key; 3] {
        let paths = match self {
            Self::Request => [SET_REQUEST, ADD_REQUEST, REMOVE_REQUEST],
            Self::Response | Self::Success => [SET_RESPONSE, ADD_RESPONSE, REMOVE_RESPONSE],
        };
        let responses = Responses { from_target: None, only_success: self == Self::Success };
        paths.map(|path| Key { responses, ..Key::named(path, name) })
    }
}

impl Key {
    /// Whether the key is written in one of the [lists](Table::header_lists).
    pub(super) fn is_in_header_list(&self) -> bool {
        self.path == REPLACE || self.responses != Responses::default()
    }

    fn is_header_of(&self, responses: Responses) -> bool {
        matches!(self.path, SET_RESPONSE | ADD_RESPONSE) && self.responses == responses
    }
}

impl Table {
    /// Changes a header, after all earlier changes.
    pub(crate) fn header(&mut self, side: Side, name: &str, change: HeaderChange, line: &Line) {
        let is_host = side == Side::Request && name.eq_ignore_ascii_case("host");
        let is_forwarded = side == Side::Request && name.eq_ignore_ascii_case("forwarded");
        let name = match (HeaderRules::name(name), &change) {
            (Ok(name), _) => name,
            (_, HeaderChange::Set(host)) if is_host => {
                return self.set(key!("rewrite.host"), host, line);
            }
            (_, HeaderChange::Remove) if is_forwarded => "forwarded".into(),
            _ if is_forwarded => return line.note(Status::Required, FORWARDED_NOTE),
            (Err(error), _) => return line.note(Status::Missing, &error.to_string()),
        };
        let [set, add, remove] = side.keys(&name);

        let was_removed = self.removals.iter().any(|entry| entry.key == remove);
        if !was_removed && let HeaderChange::Add(value) = change {
            if self.entries.iter().any(|entry| entry.key == add) {
                return line.note(Status::Required, "a route can add only one value to a header");
            }
            return self.set(add, value, line);
        }

        // Any other change replaces all earlier ones.
        self.entries.retain(|entry| entry.key != set && entry.key != add);
        self.removals.retain(|entry| entry.key != remove);
        match change {
            HeaderChange::Set(value) | HeaderChange::Add(value) => self.set(set, value, line),
            HeaderChange::Remove => {
                self.removals.push(Entry {
                    key: remove,
                    value: (*name).into(),
                    line: line.clone(),
                });
            }
        }
    }

    /// Passes on the scheme and the host that a proxy in front has sent, unless the original
    /// changes that header.
    pub(crate) fn keep_proxy_headers(&mut self, is_changed: impl Fn(&str) -> bool, line: &Line) {
        for name in PROXY_HEADERS.into_iter().filter(|name| !is_changed(name)) {
            self.header(Side::Request, name, HeaderChange::Set(format!("{{header:{name}}}")), line);
        }
    }

    /// Stands in for a request header whose value cannot be translated. Targets may trust it, so
    /// clients must not set it.
    pub(crate) fn withhold(&mut self, name: &str, line: &Line) {
        let lower = name.to_ascii_lowercase();
        if PROXY_HEADERS.contains(&&*lower) {
            // With the wrong scheme or host, an application redirects for ever or rejects the request.
            return line.note(
                Status::Required,
                "Evenkeel writes its own value; see `http.trust_forwarded`",
            );
        }
        if lower == "forwarded" {
            return line.note(Status::Required, FORWARDED_NOTE);
        }
        if HeaderRules::name(name).is_err() {
            let status = if lower == "host" { Status::Required } else { Status::Missing };
            return line.note(status, "this cannot be expressed");
        }
        line.note(
            Status::Required,
            "this cannot be expressed; the header is removed, so that clients cannot forge it",
        );
        self.header(Side::Request, name, HeaderChange::Remove, line);
    }

    /// Replaces the first match in each value of a target's header, after all earlier replacements.
    pub(crate) fn replace_in_response(&mut self, name: &str, regex: &str, to: &str, line: &Line) {
        let position = self.within(REPLACE).count().to_string();
        let element = inline_table([("name", name), ("match", regex), ("to", to)]);
        self.set(Key::named(REPLACE, &position), element, line);
    }

    /// Limits this table's response headers to the responses of targets, and gives local responses
    /// the headers of `local`. Nothing changes where both have the same.
    pub(crate) fn add_local_headers(&mut self, local: &Self) {
        for only_success in [false, true] {
            let responses = Responses { from_target: None, only_success };
            let of_target = self.headers_of(responses);
            let of_local = local.headers_of(responses);
            if of_target == of_local {
                of_local.mark_cited();
                continue;
            }

            self.entries.retain(|entry| !entry.key.is_header_of(responses));
            self.add_headers_for(of_target, Responses { from_target: Some(true), only_success });
            self.add_headers_for(of_local, Responses { from_target: Some(false), only_success });
        }
    }

    /// Lets the target get a header of the service of `forward_auth` under this name.
    pub(crate) fn copy_auth_header(&mut self, of_service: &str, name: &str, line: &Line) {
        if of_service != name {
            return self.set(Key::named(key!("forward_auth.headers.NAME"), name), of_service, line);
        }

        let earlier = self.value(key!("forward_auth.copy_headers"));
        let earlier = earlier.into_iter().flat_map(|names| names.data.strings());
        let names = list(earlier.chain([name]));
        self.cite(line);
        self.set(key!("forward_auth.copy_headers"), names, line);
    }

    /// Limits the rules for these request headers to the service of `forward_auth`.
    pub(crate) fn limit_to_auth_service(&mut self, names: &[String], line: &Line) {
        if !names.is_empty() {
            self.set(key!("forward_auth.restore_headers"), list(names), line);
        }
    }

    /// The request headers in which guards tell the target who the client is. Credentials are left
    /// out, since the guards need the client's own.
    pub(crate) fn identity_headers(&self) -> Vec<&str> {
        let mut names = Vec::from_iter(names_at(&self.entries, key!("forward_auth.headers.NAME")));
        if let Some(copied) = self.value(key!("forward_auth.copy_headers")) {
            names.extend(copied.data.strings());
        }
        names.extend(self.string(key!("basic_auth.user_header")));
        names.retain(|name| !matches!(*name, "authorization" | "cookie"));
        names
    }

    /// The names of the request headers that the table sets.
    pub(crate) fn set_request_headers(&self) -> impl Iterator<Item = &str> {
        names_at(&self.entries, SET_REQUEST)
    }

    /// The names of the request headers that the table sets, adds or removes.
    pub(crate) fn changed_request_headers(&self) -> impl Iterator<Item = &str> {
        let added = names_at(&self.entries, ADD_REQUEST);
        self.set_request_headers().chain(added).chain(names_at(&self.removals, REMOVE_REQUEST))
    }

    pub(crate) fn removes_request_header(&self, name: &str) -> bool {
        names_at(&self.removals, REMOVE_REQUEST).any(|removed| removed == name)
    }

    /// Gathers the entries that are elements of `remove`, `replace` and `by_status`.
    pub(super) fn header_lists(&self, style: Style) -> Vec<Item> {
        let mut lists = Vec::new();
        for path in [REMOVE_REQUEST, REMOVE_RESPONSE] {
            let removals = self.removals.iter().filter(|entry| entry.key.path == path);
            let comment = style.comment(removals.map(|entry| &entry.line));
            lists.push(Item { comment, ..Item::new(path, list(names_at(&self.removals, path))) });
        }

        let mut replace = Item::rows(REPLACE);
        for Entry { value, line, .. } in self.within(REPLACE) {
            replace.push_row(value.clone(), style.comment([line]));
        }

        lists.extend([replace, self.by_status(style)]);
        lists.retain(|item| item.value.data.as_array() != Some(&[]));
        lists
    }

    fn by_status(&self, style: Style) -> Item {
        let mut item = Item::rows(key!("headers.response.by_status"));
        for responses in BY_STATUS {
            let headers = self.headers_of(responses);
            if !headers.has_keys() {
                continue;
            }

            let statuses = if responses.only_success { SUCCESS } else { "100-599" };
            let mut element = inline_table([("status", statuses)]);
            if let Some(from_target) = responses.from_target {
                element.set("from_target", from_target);
            }
            for (key, value) in headers.pairs() {
                let operation = if key.path == SET_RESPONSE { "set" } else { "add" };
                *element.table_mut(operation).value_mut(&key.name) = value.clone();
            }
            item.push_row(element.into(), headers.row_comment(style));
        }
        item
    }

    fn headers_of(&self, responses: Responses) -> Self {
        let entries = self.entries.iter().filter(|entry| entry.key.is_header_of(responses));
        Self { entries: entries.cloned().collect(), ..Self::default() }
    }

    fn add_headers_for(&mut self, headers: Self, responses: Responses) {
        for Entry { key, value, line } in headers.entries {
            self.set(Key { responses, ..key }, value, &line);
        }
    }
}

fn names_at<'e>(entries: &'e [Entry], path: &str) -> impl Iterator<Item = &'e str> {
    entries.iter().filter(move |entry| entry.key.path == path).map(|entry| &*entry.key.name)
}
