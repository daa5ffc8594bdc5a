//! Sets of requests, which can be intersected and compared, and then become the conditions of routes.

use std::collections::BTreeMap;

use evenkeel_route::{HostPattern, PathPattern};
use evenkeel_translation::{Host, Path, Text, When};
use ipnet::IpNet;

use crate::pattern::Pattern;

/// The most networks in one `from`, `allow` or `deny`.
pub(crate) const MAX_NETWORKS: usize = 1_000;

/// A text in a request.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Field {
    Host,
    Path,
    /// As the client has sent it.
    QueryString,
    /// By its name in lower case.
    Header(String),
    Query(String),
    Cookie(String),
}

/// The requests that meet all of these conditions; an empty list is no condition.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct RequestSet {
    pub(crate) texts: BTreeMap<Field, Pattern>,
    pub(crate) methods: Vec<String>,
    pub(crate) from: Vec<IpNet>,
    /// The headers in `texts` whose pattern is for one of their values between commas.
    pub(crate) lists: Vec<Field>,
    /// Only the requests that other routes hand over.
    pub(crate) is_handed_over: bool,
}

impl RequestSet {
    pub(crate) fn text(field: Field, pattern: Pattern) -> Self {
        if field == Field::Path && pattern.covers(&Pattern::around("/", "", false)) {
            return Self::default();
        }
        Self { texts: BTreeMap::from([(field, pattern)]), ..Self::default() }
    }

    /// Nothing if there are no methods.
    pub(crate) fn methods(methods: &[&str]) -> Vec<Self> {
        let of =
            |methods: &[&str]| methods.iter().map(|method| method.to_ascii_uppercase()).collect();
        methods.chunks(64).map(|methods| Self { methods: of(methods), ..Self::default() }).collect()
    }

    /// Several if there are more networks than a route may have, and nothing if there are none.
    pub(crate) fn networks(networks: &[IpNet]) -> Vec<Self> {
        networks
            .chunks(MAX_NETWORKS)
            .map(|from| Self { from: from.to_vec(), ..Self::default() })
            .collect()
    }

    /// Whether this set includes all requests of the other; `false` if that cannot be proved.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        fn all_in<T>(own: &[T], theirs: &[T], has: fn(&T, &T) -> bool) -> bool {
            own.is_empty()
                || (!theirs.is_empty()
                    && theirs.iter().all(|one| own.iter().any(|own| has(own, one))))
        }
        let covers = |(field, own): (&Field, &Pattern)| {
            other
                .texts
                .get(field)
                .is_some_and(|theirs| self.reads_alike(other, field) && own.covers(theirs))
        };
        self.texts.iter().all(covers)
            && all_in(&self.methods, &other.methods, String::eq)
            && all_in(&self.from, &other.from, |own, one| own.contains(one))
    }

    /// The requests that are in both; `None` if conditions cannot express that.
    pub(crate) fn intersection(&self, other: &Self) -> Option<Vec<Self>> {
        let mut texts = Vec::new();
        for (field, theirs) in &other.texts {
            let both = match self.texts.get(field) {
                Some(own) if *field <= Field::QueryString => own.conjunction(theirs),
                // The others can be repeated, so that each pattern matches another value.
                Some(own) => (self.reads_alike(other, field) && own.covers(theirs))
                    .then(|| vec![theirs.clone()]),
                None => Some(vec![theirs.clone()]),
            };
            if both.as_ref().is_some_and(Vec::is_empty) {
                return Some(Vec::new());
            }
            texts.push((field, both));
        }
        let methods = common(&self.methods, &other.methods, String::eq);
        let Some((methods, from)) =
            methods.zip(common(&self.from, &other.from, |own, one| own.contains(one)))
        else {
            return Some(Vec::new());
        };
        let mut all = vec![Self {
            texts: self.texts.clone(),
            methods,
            from,
            lists: [&self.lists[..], &other.lists].concat(),
            is_handed_over: false,
        }];
        for (field, patterns) in texts {
            let with = |when: &Self, pattern: &Pattern| {
                let mut when = when.clone();
                when.texts.insert(field.clone(), pattern.clone());
                when
            };
            all = patterns?
                .iter()
                .flat_map(|pattern| all.iter().map(|when| with(when, pattern)))
                .collect();
        }
        Some(all)
    }

    /// Whether a request can be in both; one that repeats a header, cookie or parameter can have
    /// two values. In doubt, yes.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        let may_share = |field| {
            let both = self
                .texts
                .get(field)
                .zip(other.texts.get(field))
                .and_then(|(own, theirs)| own.intersection(theirs));
            both.is_none_or(|both| !both.is_empty())
        };
        [Field::Host, Field::Path].iter().all(may_share)
            && common(&self.methods, &other.methods, String::eq).is_some()
            && common(&self.from, &other.from, |own, one| own.contains(one)).is_some()
    }

    fn reads_alike(&self, other: &Self, field: &Field) -> bool {
        self.lists.contains(field) == other.lists.contains(field)
    }

    /// The conditions of its route. The field `joined` may have its text from any of `all`.
    pub(crate) fn when(&self, joined: Option<&Field>, all: &[&Self]) -> When {
        let from = self.from.iter().map(IpNet::to_string).collect();
        let mut when = When { methods: self.methods.clone(), from, ..When::default() };

        for field in self.texts.keys() {
            let is_joined = joined == Some(field);
            let own = || self.written(field).unwrap_or_default();
            let of_all = || all.iter().filter_map(|set| set.written(field)).collect();
            let value = || {
                if !is_joined {
                    return Text::of_pattern(&own());
                }
                let patterns = all.iter().filter_map(|set| set.texts.get(field));
                let parts: Vec<_> = patterns.map(|one| format!("(?:{})", one.regex())).collect();
                Text::Regex(parts.join("|"))
            };

            match field {
                Field::Host if is_joined => when.host = Host::AnyOf(of_all()),
                Field::Host => when.host = Host::Pattern(own()),
                Field::Path if is_joined => when.path = Path::AnyOf(of_all()),
                Field::Path => when.path = Path::Pattern(own()),
                Field::QueryString => when.query_string = Some(value()),
                Field::Header(name) => when.headers.extend([(name.clone(), value())]),
                Field::Query(name) => when.query.extend([(name.clone(), value())]),
                Field::Cookie(name) => when.cookies.extend([(name.clone(), value())]),
            }
        }
        when
    }

    /// Conditions that are as specific as these for the table of routes.
    pub(crate) fn rank(&self) -> evenkeel_route::RouteConditions {
        let others = self.texts.keys().filter(|field| **field > Field::Path);
        evenkeel_route::RouteConditions {
            host: self.host_pattern(),
            path: self.written(&Field::Path).and_then(|path| path.parse().ok()),
            methods: self.methods.clone(),
            from: self.from.iter().map(|net| (net.addr(), net.prefix_len())).collect(),
            headers: others
                .map(|_| (String::new(), evenkeel_route::ValueMatcher::Exact(String::new())))
                .collect(),
            ..evenkeel_route::RouteConditions::default()
        }
    }

    /// Its condition for the host, as a route has it.
    pub(crate) fn host_pattern(&self) -> Option<HostPattern> {
        self.written(&Field::Host)?.parse().ok()
    }

    /// The simplest way to write a condition.
    fn written(&self, field: &Field) -> Option<String> {
        let pattern = self.texts.get(field)?;
        let regex = pattern.regex();
        if self.lists.contains(field) && regex != ".*" {
            return Some(format!(r"~(?:.*,\s*)?{regex}(?:\s*,.*)?"));
        }
        let plain = match pattern.literals(*field == Field::Host) {
            Some((text, None)) if !text.contains(['*', '~']) => Some(text),
            Some((head, Some(tail))) if *field == Field::Host && head.is_empty() => {
                Some(format!("*{tail}"))
            }
            _ => None,
        };
        let is_valid = |text: &String| match field {
            Field::Host => text.parse::<HostPattern>().is_ok(),
            Field::Path => text.parse::<PathPattern>().is_ok(),
            _ => true,
        };
        Some(plain.filter(is_valid).unwrap_or_else(|| format!("~{}", with_one_flag(&regex))))
    }
}

/// Writes `/(?i:a)/(?i:b)` as `(?i)/a/b`, if nothing outside of those groups has a case.
fn with_one_flag(regex: &str) -> String {
    let has_no_case = |text: &str| !text.contains(|c: char| c.is_alphanumeric() || c == '[');
    let mut parts = regex.split("(?i:");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    let mut is_simple = has_no_case(&plain) && regex.contains("(?i:");

    for part in parts {
        let (letters, rest) = part.split_once(')').unwrap_or((part, "["));
        is_simple &= letters.chars().all(|c| c.is_ascii_alphanumeric())
            && has_no_case(rest)
            && !rest.starts_with(['*', '+', '?', '{']);
        plain.extend([letters, rest]);
    }
    if is_simple && !plain.contains("(?") { format!("(?i){plain}") } else { regex.to_owned() }
}

/// What two lists have in common, where an empty one has everything; `None` if that is nothing.
fn common<T: Clone + Ord>(a: &[T], b: &[T], has: fn(&T, &T) -> bool) -> Option<Vec<T>> {
    if a.is_empty() || b.is_empty() {
        return Some([a, b].concat());
    }
    let inside = |inner: &[T], outer: &[T]| -> Vec<T> {
        inner.iter().filter(|one| outer.iter().any(|outer| has(outer, one))).cloned().collect()
    };
    let mut both = [inside(a, b), inside(b, a)].concat();
    both.sort();
    both.dedup();
    (!both.is_empty()).then_some(both)
}
