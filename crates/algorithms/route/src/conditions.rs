//! A route's conditions, and the requests that they apply to.

mod constraint;

use std::borrow::Cow;
use std::cmp::Reverse;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use evenkeel_types::{Regex, RegexError};

use crate::path::canonical::hex;
use crate::path::loose::LoosePath;
use crate::pattern::{HostMatcher, HostPattern, PathPattern, PathRank};
pub use constraint::{Constraint, Predicate};

/// A route's conditions. All of them must be met; an empty set matches every request.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct RouteConditions {
    /// Routes with an order come before all others, the lowest first, however specific they are.
    pub order: Option<u16>,
    /// Among routes with the same host and path, the highest rank wins. `None`: the number of
    /// further conditions.
    pub rank: Option<u16>,
    /// The route's path `/**` wins over an earlier route that is equally specific. The routes of a
    /// site need this, because the site itself comes first and matches any path.
    pub overrides_default: bool,
    /// No request matches the route, which only gets those that other routes hand over.
    pub is_handed_over: bool,
    /// The host; `None`: any.
    pub host: Option<HostPattern>,
    /// The path; `None`: any, like `/**`.
    pub path: Option<PathPattern>,
    /// One of these methods, compared exactly (RFC 9110 §9.1); empty: any. `GET` does not include
    /// `HEAD`.
    pub methods: Vec<String>,
    /// All of these headers (names in lower case) must have such values.
    pub headers: Vec<(String, ValueMatcher)>,
    /// All of these query parameters must be present with such values, after decoding `%XX` and
    /// `+`. The name [`WHOLE_QUERY`] stands for the query as it was sent.
    pub query: Vec<(String, ValueMatcher)>,
    /// All of these cookies must be present with such values.
    pub cookies: Vec<(String, ValueMatcher)>,
    /// The client's address must be in one of these networks (address and prefix length); empty:
    /// any. Clients on a unix socket are in none.
    pub from: Vec<(IpAddr, u8)>,
    /// The client must offer one of these protocols in its TLS handshake, given by their ALPN
    /// names; empty: any.
    pub alpn: Vec<String>,
    /// The request's [random number](Request::random) must be below this.
    pub random_below: Option<u32>,
    /// All of these must hold. They do not count for precedence.
    pub constraints: Vec<Constraint>,
}

/// See [`RouteConditions::query`].
pub const WHOLE_QUERY: &str = "";

/// The random number of a request is below this.
pub const RANDOM_RANGE: u32 = 1_000_000;

/// The random number of a request, from random bits.
pub fn random_number(bits: u64) -> u32 {
    (bits % u64::from(RANDOM_RANGE)) as u32
}

/// See [`RouteConditions::precedence`].
pub(crate) type Precedence = (Reverse<u32>, usize, PathRank, usize, bool);
type Pairs = Vec<(String, ValueMatcher)>;

/// The value that a header, parameter or cookie must have.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ValueMatcher {
    /// Exactly this.
    Exact(String),
    /// One that matches as a whole; written with a `~` before it.
    Regex(Regex),
}

impl ValueMatcher {
    /// Whether the value matches.
    pub fn matches(&self, value: &[u8]) -> bool {
        match self {
            Self::Exact(text) => text.as_bytes() == value,
            Self::Regex(regex) => regex.matches(value),
        }
    }
}

impl FromStr for ValueMatcher {
    type Err = RegexError;

    fn from_str(text: &str) -> Result<Self, RegexError> {
        match text.strip_prefix('~') {
            Some(regex) => Regex::whole(regex).map(Self::Regex),
            None => Ok(Self::Exact(text.to_owned())),
        }
    }
}

impl fmt::Display for ValueMatcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exact(text) => f.write_str(text),
            Self::Regex(regex) => write!(f, "~{regex}"),
        }
    }
}

/// A request, independent of any HTTP library.
pub trait Request {
    /// The host without its port; an IPv6 address keeps its brackets. Empty if there is none.
    fn host(&self) -> &str;
    /// The canonical path ([`canonical_path`](crate::canonical_path)), without its query.
    fn path(&self) -> &str;
    /// What follows the `?`, as received; empty if there is none.
    fn query(&self) -> &str;
    /// The method, as received.
    fn method(&self) -> &str;
    /// Whether a header with this lower-case name has a value that fits. If it is repeated, any of
    /// them may.
    fn has_header(&self, name: &str, fits: &dyn Fn(&[u8]) -> bool) -> bool;
    /// The client's address; `None` for a unix socket.
    fn client(&self) -> Option<IpAddr>;
    /// Whether the client offers this protocol in its TLS handshake; known only for connections
    /// without requests.
    fn offers(&self, _alpn: &str) -> bool {
        false
    }
    /// A number below [`RANDOM_RANGE`] that is drawn once for the request.
    fn random(&self) -> u32 {
        0
    }
    /// The decoded path, if regular expressions are also tried on that.
    fn decoded_path(&self) -> Option<&[u8]> {
        None
    }
    /// Whether the table passes over the route with this index, even if it matches.
    fn skips(&self, _route: usize) -> bool {
        false
    }
}

impl RouteConditions {
    /// Whether all conditions are met. This defines the result that
    /// [`RouteTable`](crate::RouteTable) computes faster.
    pub fn matches(&self, request: &impl Request) -> bool {
        !self.is_handed_over
            && self.host.as_ref().is_none_or(|host| host.matches(request.host()))
            && self.path.as_ref().is_none_or(|path| path.matches(request.path()))
            && self.further_match(request)
            && self.meets_constraints(request)
    }

    #[inline]
    fn meets_constraints(&self, request: &impl Request) -> bool {
        self.constraints.iter().all(|constraint| constraint.holds(request))
    }

    /// Whether the request would match with this canonical path, for a server that ignores letter
    /// case and a final slash.
    pub fn matches_loosely_at(&self, request: &impl Request, path: &str) -> bool {
        self.path.as_ref().is_none_or(|pattern| pattern.matches_loosely(path))
            && self.matches_apart_from_path(request)
            && self.meets_constraints(request)
    }

    /// Whether the request may match with some path.
    pub fn matches_apart_from_path(&self, request: &impl Request) -> bool {
        !self.is_handed_over
            && self.host.as_ref().is_none_or(|host| host.matches(request.host()))
            && self.further_match(request)
    }

    /// The conditions once for each combination of a host and a path in their lists.
    pub fn expanded(&self) -> impl Iterator<Item = Cow<'_, Self>> {
        let is_single = self.combinations().nth(1).is_none();
        self.combinations().map(move |at| {
            if is_single {
                Cow::Borrowed(self)
            } else {
                Cow::Owned(self.alternative(at).to_conditions())
            }
        })
    }

    /// A route that is only handed over to has none, so it competes with no other route.
    pub(crate) fn combinations(&self) -> impl Iterator<Item = Combination> {
        let hosts = match &self.host {
            _ if self.is_handed_over => 0,
            Some(host) => host.entries().len(),
            None => 1,
        };
        let paths = self.path.as_ref().map_or(1, |path| path.entries().len());
        (0..hosts).flat_map(move |host| {
            (0..paths).map(move |path| Combination { host, path, is_unescaped: false })
        })
    }

    /// The [combinations](Self::combinations), and those with the unescaped spelling of a path.
    pub(crate) fn spellings(&self) -> impl Iterator<Item = Combination> {
        self.combinations().flat_map(|written| {
            let unescaped = self.alternative(written).path.and_then(PathPattern::unescaped);
            let unescaped = unescaped.map(|_| Combination { is_unescaped: true, ..written });
            std::iter::once(written).chain(unescaped)
        })
    }

    #[inline]
    pub(crate) fn alternative(&self, at: Combination) -> Alternative<'_> {
        Alternative {
            when: self,
            host: self.host.as_ref().map(|host| &host.entries()[at.host]),
            path: self.path.as_ref().map(|path| &path.entries()[at.path]),
        }
    }

    /// Whether the conditions other than host and path are met.
    pub fn further_match(&self, request: &impl Request) -> bool {
        (self.methods.is_empty() || self.methods.iter().any(|method| method == request.method()))
            && (self.from.is_empty()
                || request.client().is_some_and(|ip| {
                    self.from.iter().any(|&(net, prefix)| contains(net, prefix, ip))
                }))
            && self.random_below.is_none_or(|limit| request.random() < limit)
            && (self.alpn.is_empty() || self.alpn.iter().any(|name| request.offers(name)))
            && self
                .headers
                .iter()
                .all(|(name, wanted)| request.has_header(name, &|value| wanted.matches(value)))
            && self.query.iter().all(|(name, wanted)| has_parameter(request.query(), name, wanted))
            && self.cookies.iter().all(|(name, wanted)| {
                request.has_header("cookie", &|field| {
                    cookies(field).any(|(n, v)| n == name.as_bytes() && wanted.matches(v))
                })
            })
    }

    /// The conditions that this request does not meet, each evaluated alone.
    pub fn unmet(&self, request: &impl Request) -> Self {
        let mut unmet = Self::default();
        let is_unmet = |alone: &Self| !alone.matches(request);
        let alone = Self { host: self.host.clone(), ..Self::default() };
        if is_unmet(&alone) {
            unmet.host = alone.host;
        }
        let alone = Self { path: self.path.clone(), ..Self::default() };
        if is_unmet(&alone) {
            unmet.path = alone.path;
        }
        let alone = Self { methods: self.methods.clone(), ..Self::default() };
        if is_unmet(&alone) {
            unmet.methods = alone.methods;
        }
        let alone = Self { from: self.from.clone(), ..Self::default() };
        if is_unmet(&alone) {
            unmet.from = alone.from;
        }
        let alone = Self { alpn: self.alpn.clone(), ..Self::default() };
        if is_unmet(&alone) {
            unmet.alpn = alone.alpn;
        }
        unmet.random_below = self.random_below.filter(|limit| request.random() >= *limit);
        let is_missing = |place: fn(&mut Self) -> &mut Pairs, pair: &(String, ValueMatcher)| {
            let mut alone = Self::default();
            place(&mut alone).push(pair.clone());
            is_unmet(&alone)
        };
        let missing = |place: fn(&mut Self) -> &mut Pairs, pairs: &Pairs| {
            pairs.iter().filter(|pair| is_missing(place, pair)).cloned().collect()
        };
        unmet.headers = missing(|when| &mut when.headers, &self.headers);
        unmet.query = missing(|when| &mut when.query, &self.query);
        unmet.cookies = missing(|when| &mut when.cookies, &self.cookies);
        unmet.constraints =
            self.constraints.iter().filter(|one| !one.holds(request)).cloned().collect();
        unmet
    }

    /// Of the routes that match a request, the one with the highest precedence is taken, and among
    /// equals the first. Like [`RouteConditions::matches`], this defines what the table computes
    /// faster. Each entry of a list has its own precedence; this is the highest.
    pub(crate) fn precedence(&self) -> Precedence {
        self.combinations().map(|at| self.alternative(at).precedence()).max().unwrap_or_default()
    }

    /// Whether this route wins over the other where both match, whichever comes first in the file.
    pub fn outranks(&self, other: &Self) -> bool {
        self.precedence() > other.precedence()
    }

    /// Whether every request for one of the route's hosts meets these conditions.
    pub fn has_only_hosts(&self) -> bool {
        self.matches_any_path() && self.rank.is_none() && !self.has_further_conditions()
    }

    /// Whether `from` leaves out any address.
    pub fn selects_clients(&self) -> bool {
        let has_all = |is_v4: bool| {
            self.from.iter().any(|(network, prefix)| network.is_ipv4() == is_v4 && *prefix == 0)
        };
        !self.from.is_empty() && !(has_all(true) && has_all(false))
    }

    /// Whether there is no condition on the path, or it is `/**`.
    pub fn matches_any_path(&self) -> bool {
        !self.is_handed_over && self.path.as_ref().is_none_or(PathPattern::matches_any_path)
    }

    /// The form that all spellings of these [expanded](Self::expanded) conditions have in common.
    /// The fields that only decide precedence are reset.
    #[must_use]
    pub fn normalized(&self) -> Self {
        let mut normal = Self { order: None, rank: None, overrides_default: false, ..self.clone() };
        normal.path.take_if(|path| path.matches_any_path());

        normal.methods.sort();
        normal.alpn.sort();
        normal.from.sort();
        for pairs in [&mut normal.headers, &mut normal.query, &mut normal.cookies] {
            pairs.sort_by(|one, other| one.0.cmp(&other.0));
        }
        normal
    }

    /// Whether there are conditions other than the host and the path.
    pub fn has_further_conditions(&self) -> bool {
        self.count_further_conditions() > 0 || !self.constraints.is_empty()
    }

    /// Decides among routes with the same host and path.
    pub(crate) fn further_conditions(&self) -> usize {
        self.rank.map_or_else(|| self.count_further_conditions(), usize::from)
    }

    fn count_further_conditions(&self) -> usize {
        usize::from(!self.methods.is_empty())
            + usize::from(self.random_below.is_some())
            + usize::from(!self.from.is_empty())
            + usize::from(!self.alpn.is_empty())
            + self.headers.len()
            + self.query.len()
            + self.cookies.len()
    }
}

/// Indices into a route's lists of hosts and paths.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Combination {
    host: usize,
    path: usize,
    /// It stands for [`PathPattern::unescaped`], which differs only in its place in the table.
    pub(crate) is_unescaped: bool,
}

/// A route's conditions with one of its hosts and one of its paths.
#[derive(Clone, Copy)]
pub(crate) struct Alternative<'r> {
    pub(crate) when: &'r RouteConditions,
    pub(crate) host: Option<&'r HostPattern>,
    pub(crate) path: Option<&'r PathPattern>,
}

impl Alternative<'_> {
    /// Whether all conditions are met, except those that the table has looked up: the host's name
    /// and the path's segments.
    pub(crate) fn rest_matches(self, request: &impl Request) -> bool {
        self.path.is_none_or(|path| {
            path.matches_regex(request.path())
                || request.decoded_path().is_some_and(|decoded| path.matches_decoded(decoded))
        }) && self.host.is_none_or(|host| !host.is_regex() || host.matches(request.host()))
            && self.when.further_match(request)
            && self.when.meets_constraints(request)
    }

    /// The same for a server that ignores letter case and a final slash.
    pub(crate) fn rest_matches_loosely(
        self,
        request: &impl Request,
        loose: &LoosePath<'_>,
    ) -> bool {
        self.path.is_none_or(|path| path.matches_regex_loosely(loose))
            && Self { path: None, ..self }.rest_matches(request)
    }

    /// See [`RouteConditions::precedence`].
    pub(crate) fn precedence(self) -> Precedence {
        let host = match self.host.map(HostPattern::host) {
            None => 0,
            Some(HostMatcher::Regex(_)) => 1,
            Some(HostMatcher::Below(parent)) => 1 + parent.len(),
            Some(HostMatcher::Exact(_)) => usize::MAX,
        };
        let order = Reverse(self.when.order.map_or(u32::MAX, u32::from));
        (order, host, self.path_rank(), self.when.further_conditions(), self.overrides_default())
    }

    /// See [`RouteConditions::overrides_default`].
    pub(crate) fn overrides_default(self) -> bool {
        self.when.overrides_default && self.path.is_some_and(PathPattern::matches_any_path)
    }

    pub(crate) fn path_rank(self) -> PathRank {
        self.path.map_or_else(PathRank::default, PathPattern::rank)
    }

    pub(crate) fn to_conditions(self) -> RouteConditions {
        RouteConditions { host: self.host.cloned(), path: self.path.cloned(), ..self.when.clone() }
    }
}

pub(crate) fn contains(net: IpAddr, prefix: u8, ip: IpAddr) -> bool {
    match (net.to_canonical(), ip.to_canonical()) {
        (IpAddr::V4(net), IpAddr::V4(ip)) => {
            let shift = 32_u32.saturating_sub(u32::from(prefix));
            (u32::from(net) ^ u32::from(ip)).checked_shr(shift).unwrap_or(0) == 0
        }
        (IpAddr::V6(net), IpAddr::V6(ip)) => {
            let shift = 128_u32.saturating_sub(u32::from(prefix));
            (u128::from(net) ^ u128::from(ip)).checked_shr(shift).unwrap_or(0) == 0
        }
        _ => false,
    }
}

/// The names and values of a `Cookie` field (RFC 6265 §4.2).
fn cookies(field: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    field.split(|byte| *byte == b';').filter_map(|pair| {
        let equals = pair.iter().position(|byte| *byte == b'=')?;
        Some((pair[..equals].trim_ascii(), pair[equals + 1..].trim_ascii()))
    })
}

/// Whether a query has this parameter, as [`RouteConditions::query`] tests it.
pub fn has_parameter(query: &str, name: &str, wanted: &ValueMatcher) -> bool {
    if name == WHOLE_QUERY {
        return wanted.matches(query.as_bytes());
    }

    query.split('&').any(|pair| {
        let (n, v) = pair.split_once('=').unwrap_or((pair, ""));
        decoded(n).eq(name.bytes())
            && match wanted {
                ValueMatcher::Exact(text) => decoded(v).eq(text.bytes()),
                ValueMatcher::Regex(regex) => regex.matches(&decoded(v).collect::<Vec<u8>>()),
            }
    })
}

/// The bytes that a form-encoded text represents; an invalid escape stays as it is.
fn decoded(text: &str) -> impl Iterator<Item = u8> {
    let mut rest = text.as_bytes();
    std::iter::from_fn(move || {
        let (byte, tail) = rest.split_first()?;
        rest = tail;
        match (*byte, tail) {
            (b'+', _) => Some(b' '),
            (b'%', [high, low, after @ ..]) => match hex(*high).zip(hex(*low)) {
                Some((high, low)) => {
                    rest = after;
                    Some(high << 4 | low)
                }
                None => Some(b'%'),
            },
            (byte, _) => Some(byte),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_hold_their_addresses() {
        let within = |net: &str, prefix, ip: &str| {
            contains(net.parse().unwrap(), prefix, ip.parse().unwrap())
        };
        assert!(within("10.0.0.0", 8, "10.255.1.2") && !within("10.0.0.0", 8, "11.0.0.0"));
        assert!(within("0.0.0.0", 0, "203.0.113.1") && within("::", 0, "2001:db8::1"));
        assert!(within("10.0.0.0", 8, "::ffff:10.1.1.1"));
        assert!(!within("::", 0, "10.0.0.1"));
        assert!(
            within("2001:db8::1", 128, "2001:db8::1") && !within("2001:db8::1", 128, "2001:db8::2")
        );
    }

    #[test]
    fn parameters_are_compared_decoded() {
        let has_parameter =
            |query, name, value: &str| has_parameter(query, name, &value.parse().unwrap());
        assert!(has_parameter("a=1&b=x%20y", "b", "x y") && has_parameter("b=x+y", "b", "x y"));
        assert!(has_parameter("%61=%zz", "a", "%zz") && has_parameter("flag", "flag", ""));
        assert!(has_parameter("a=%31%32", "a", "~\\d+") && !has_parameter("a=1b", "a", "~\\d+"));
        assert!(!has_parameter("ab=1", "a", "1") && !has_parameter("", "a", "1"));
    }
    #[test]
    fn cookies_are_read_pair_by_pair() {
        let read = |field: &'static str| {
            cookies(field.as_bytes()).map(|(n, v)| (n.to_vec(), v.to_vec())).collect::<Vec<_>>()
        };
        let pair = |name: &str, value: &str| (name.as_bytes().to_vec(), value.as_bytes().to_vec());
        assert_eq!(
            read("a=1; b=x=y;c=;d; =e"),
            [pair("a", "1"), pair("b", "x=y"), pair("c", ""), pair("", "e")]
        );
        assert!(read("").is_empty());
    }
}
