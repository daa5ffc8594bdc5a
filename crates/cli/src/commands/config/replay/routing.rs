//! Compares where a logged request went with where a configuration sends it. Nothing is guessed: if
//! that depends on something that the log does not have, the result says so.
//!
//! Both destinations are labels such as `pool app`. The real route table reads the logged request
//! through [`ReplayedRequest`], which notes the first input that the log lacks. If a route asks for the
//! header `x-beta`, the result is "pool beta, depending on that header".

use std::cell::RefCell;
use std::collections::HashMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use evenkeel_config::{
    AccessList, Action, Config, InheritedSetting, Listener, LogHeader, Route, route_texts,
};
use evenkeel_route::{Request, RequestPath, RouteConditions, RouteTable};
use evenkeel_types::{Reason, decode_text};
use serde::Serialize;
use serde_json::{Map, Value};

/// A line of an access log.
pub(super) struct LogEntry(Map<String, Value>);

impl LogEntry {
    pub(super) fn read(line: &[u8]) -> Option<Self> {
        serde_json::from_str(&decode_text(line).ok()?)
            .ok()
            .map(Self)
            .filter(|logged| !logged.text("listener").is_empty())
    }

    /// Empty if there is none.
    fn text(&self, key: &str) -> &str {
        self.0.get(key).and_then(Value::as_str).unwrap_or_default()
    }

    /// `None` if the log does not record the header, `Some(None)` if the request did not have it.
    fn header(&self, name: &str) -> Option<Option<&str>> {
        let header = LogHeader::new(name);
        let field = match name {
            "user-agent" => self.0.get("user_agent"),
            "referer" => self.0.get("referer"),
            _ => None,
        };
        let value = self.0.get(&*header.key).or(field)?.as_str();
        (value.is_none() || !header.is_secret()).then_some(value)
    }

    /// Where the request went; `None` if the line is not a request, or it was rejected for a reason
    /// unrelated to routing.
    fn destination(&self) -> Option<String> {
        let end = self.text("end");
        let status = self.0.get("status")?;
        let is = |reason: Reason| end == reason.as_str();
        // The pool of an endpoint is `POOL:ENDPOINT`.
        match self.text("pool").split(':').next().unwrap_or_default() {
            _ if self.text("method").is_empty() => None,
            "" if is(Reason::RouteResponse) => Some(format!("respond {status}")),
            "" => [Reason::NoRoute, Reason::AddressDenied]
                .into_iter()
                .find(|reason| is(*reason))
                .map(rejection_label),
            pool => Some(format!("pool {pool}")),
        }
    }
}

impl fmt::Display for LogEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}{}", self.text("method"), self.text("host"), self.text("path"))
    }
}

pub(super) enum Comparison {
    Same,
    Skipped,
    Changed(RoutingChange),
}

/// Where a request went, and where it would go.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct RoutingChange {
    pub(super) listener: String,
    pub(super) from: String,
    pub(super) to: String,
    /// The route that it would take.
    pub(super) route: Option<String>,
    /// The information missing from the log, if the result depends on it.
    pub(super) depends_on: Option<String>,
}

/// The HTTP listeners of a configuration, with the same tables as when they serve.
pub(super) struct RouteTables<'c>(HashMap<&'c str, (&'c Listener, RouteTable)>);

impl<'c> RouteTables<'c> {
    pub(super) fn new(config: &'c Config) -> Self {
        let listeners = config.listeners.iter().filter(|listener| listener.http().is_some());
        let tables = listeners.map(|listener| {
            let whens: Vec<RouteConditions> =
                listener.routes().iter().map(|route| route.when.clone()).collect();
            (listener.name.as_str(), (&**listener, RouteTable::build(&whens)))
        });
        Self(tables.collect())
    }

    pub(super) fn compare(&self, logged: &LogEntry) -> Comparison {
        let Some(from) = logged.destination() else { return Comparison::Skipped };
        let name = logged.text("listener");
        let Replay { to, route, depends_on } = match self.0.get(name) {
            Some((listener, table)) => Replay::run(logged, listener, table, &from),
            None => Replay::without_route("no HTTP listener of this name".to_owned()),
        };
        if to == from && depends_on.is_none() {
            return Comparison::Same;
        }
        let route = route.map(|route| route.label.to_string());
        Comparison::Changed(RoutingChange {
            listener: name.to_owned(),
            from,
            to,
            route,
            depends_on,
        })
    }
}

/// What a listener does with a logged request. The fields are those of [`RoutingChange`].
struct Replay<'c> {
    to: String,
    route: Option<&'c Route>,
    depends_on: Option<String>,
}

impl<'c> Replay<'c> {
    fn without_route(to: String) -> Self {
        Self { to, route: None, depends_on: None }
    }

    fn run(logged: &LogEntry, listener: &'c Listener, table: &RouteTable, from: &str) -> Self {
        // A listener checks its peer, whose address the log lacks for a forwarded client.
        let client = logged.text("client");
        if !is_forwarded(client) && !listener.access.admits(ip(client)) {
            return Self::without_route(rejection_label(Reason::AddressDenied));
        }

        let request = ReplayedRequest { logged, listener, unknown: RefCell::default() };
        let mut replay = match request.find_route(table) {
            Ok(index) => {
                let route = index.map(|index| &*listener.routes()[index]);
                Self { to: request.destination(route, from), route, depends_on: None }
            }
            Err(reason) => Self::without_route(rejection_label(reason)),
        };
        replay.depends_on = request.unknown.into_inner();
        replay
    }
}

/// A logged request as routes see it.
struct ReplayedRequest<'r> {
    logged: &'r LogEntry,
    listener: &'r Listener,
    /// The first input that routing needed but the log lacks.
    unknown: RefCell<Option<String>>,
}

impl ReplayedRequest<'_> {
    fn find_route(&self, table: &RouteTable) -> Result<Option<usize>, Reason> {
        // The log has the path that routes saw, even if it has no canonical form.
        let path = RequestPath::parse(self.path(), true)?;
        self.listener.route_set().find_route(table, self, &path)
    }

    /// The new destination, in the format of [`LogEntry::destination`]; `from` is the logged one.
    fn destination(&self, route: Option<&Route>, from: &str) -> String {
        let of_listener =
            self.listener.http().map_or(&InheritedSetting::Off, |http| &http.policies.cors);
        let cors = route.map_or(of_listener, |route| route.policies.cors.or(of_listener));
        // A preflight need not meet the other conditions of the route that responds to it.
        let may_respond = |route: &Route| {
            route.policies.cors.or(of_listener).on().is_some()
                && route.when.host.as_ref().is_none_or(|host| host.matches(self.host()))
                && route.when.path.as_ref().is_none_or(|path| path.matches(self.path()))
                && [&*route.label, route.shown_label()].contains(&self.logged.text("route"))
        };
        if self.method() == "OPTIONS"
            && from == "respond 204"
            && (cors.on().is_some()
                || self.listener.routes().iter().map(AsRef::as_ref).any(may_respond))
        {
            // It was a preflight request, and is one again.
            return from.to_owned();
        }
        let Some(route) = route else {
            return self
                .listener
                .pool()
                .map_or_else(|| rejection_label(Reason::NoRoute), |pool| format!("pool {pool}"));
        };
        let access = &route.policies.access_control.access;
        if *access != AccessList::default() && !access.admits(self.client()) {
            return rejection_label(Reason::AddressDenied);
        }
        match &route.action {
            _ if route.policies.files.is_some() && from.starts_with("respond ") => {
                self.unknown.borrow_mut().get_or_insert_with(|| "which files exist".to_owned());
                from.to_owned()
            }
            Action::Files => "files".to_owned(),
            Action::Reject(reason) => format!("reject with {reason}"),
            Action::Pool(pool) => format!("pool {pool}"),
            Action::Endpoint { pool, endpoint }
                if self.logged.text("pool") == format!("{pool}:{endpoint}") =>
            {
                from.to_owned()
            }
            Action::Endpoint { pool, endpoint } => format!("pool {pool}:{endpoint}"),
            Action::Respond { status, .. } | Action::Redirect { status, .. } => {
                format!("respond {status}")
            }
            Action::Split { shares, .. } => {
                let used = shares.iter().filter(|(_, share)| *share > 0);
                let pools: Vec<_> = used.map(|(pool, _)| format!("pool {pool}")).collect();
                if let [only] = &pools[..] {
                    return only.clone();
                }
                if pools.iter().any(|pool| pool == from) {
                    self.unknown
                        .borrow_mut()
                        .get_or_insert_with(|| "its share of the split".to_owned());
                }
                route_texts(route).1
            }
        }
    }

    fn header(&self, name: &str) -> Option<Option<&str>> {
        let value = self.logged.header(name);
        if value.is_none() {
            self.unknown
                .borrow_mut()
                .get_or_insert_with(|| format!("the header {name}, which is not in the log"));
        }
        value
    }
}

impl Request for ReplayedRequest<'_> {
    fn host(&self) -> &str {
        let host = self.logged.text("host");
        host.rsplit_once(':').filter(|_| !host.ends_with(']')).map_or(host, |(name, _)| name)
    }

    fn path(&self) -> &str {
        self.logged.text("path").split('?').next().unwrap_or_default()
    }

    fn query(&self) -> &str {
        self.logged.text("path").split_once('?').map_or("", |(_, query)| query)
    }

    fn method(&self) -> &str {
        self.logged.text("method")
    }

    /// An unknown header counts as matching, so that the result shows the route that depends on it.
    fn has_header(&self, name: &str, fits: &dyn Fn(&[u8]) -> bool) -> bool {
        self.header(name).is_none_or(|value| value.is_some_and(|value| fits(value.as_bytes())))
    }

    fn client(&self) -> Option<IpAddr> {
        let logged = self.logged.text("client");
        let peer = ip(logged);
        let trust = self.listener.http().map(|http| &http.settings.trust_forwarded);
        let Some(trust) = trust.filter(|trust| !is_forwarded(logged) && trust.trusts_peer(peer))
        else {
            return peer;
        };
        let list = self.header("x-forwarded-for").flatten().unwrap_or_default();

        // Each proxy appends its peer, so the client is the last address that is no trusted proxy.
        let mut client = peer;
        for address in list.rsplit(',').map_while(|element| ip(element.trim())) {
            client = Some(address);
            if !trust.is_proxy(address) {
                break;
            }
        }
        client
    }
}

/// Whether a logged client is one that a trusted proxy has reported, rather than the peer.
fn is_forwarded(client: &str) -> bool {
    client.parse::<SocketAddr>().is_ok_and(|address| address.port() == 0)
}

fn ip(text: &str) -> Option<IpAddr> {
    text.parse().or_else(|_| text.parse::<SocketAddr>().map(|address| address.ip())).ok()
}

fn rejection_label(reason: Reason) -> String {
    format!("rejected ({reason})")
}
