//! Computes the requests that two routes have in common, so that a third route can reject them.
//!
//! Unlike the hints of `overlap`, this must miss no request: in doubt, two conditions overlap.

use std::sync::Arc;

use crate::conditions::{Constraint, Predicate, RouteConditions};
use crate::overlap::{host_covers, hosts_overlap, path_covers, paths_overlap};
use crate::pattern::{HostPattern, PathPattern};

impl RouteConditions {
    /// Conditions that outrank `winner`, and match at least the requests that both match. `None` if
    /// there is certainly no such request. Both must be [expanded](Self::expanded).
    pub fn intersection_above(&self, winner: &Self) -> Option<Self> {
        if !self.may_overlap(winner) {
            return None;
        }

        let is_own_host = host_covers(winner.host.as_ref(), self.host.as_ref());
        let is_own_path = !path_covers(self.path.as_ref(), winner.path.as_ref());
        let mut common = Self {
            order: winner.order,
            rank: u16::try_from(winner.further_conditions() + 1).ok(),
            host: if is_own_host { &self.host } else { &winner.host }.clone(),
            path: if is_own_path { &self.path } else { &winner.path }.clone(),
            methods: first_non_empty(&self.methods, &winner.methods),
            headers: first_non_empty(&self.headers, &winner.headers),
            query: first_non_empty(&self.query, &winner.query),
            cookies: first_non_empty(&self.cookies, &winner.cookies),
            from: first_non_empty(&self.from, &winner.from),
            alpn: first_non_empty(&self.alpn, &winner.alpn),
            random_below: self.random_below.or(winner.random_below),
            overrides_default: winner.overrides_default,
            is_handed_over: false,
            constraints: [&self.constraints[..], &winner.constraints].concat(),
        };

        // Two expressions may have no path in common, and `path` has room for only one.
        let has_regex = |when: &Self| when.path.as_ref().and_then(PathPattern::regex).is_some();
        if is_own_path && has_regex(self) && has_regex(winner) {
            let path = Self { path: winner.path.clone(), ..Self::default() };
            let predicate = Predicate::Matches(Arc::new(path));
            common.constraints.push(Constraint { predicate, is_negated: false });
        }

        // An order also outranks unrelated routes, so it is the last resort. Configured orders
        // begin at 1, which leaves room before each of them.
        if !common.outranks(winner) {
            common.order = Some(winner.order.map_or(u16::MAX, |order| order.saturating_sub(1)));
        }
        Some(common)
    }

    /// Whether a request may match both, which must be [expanded](Self::expanded).
    /// Headers, parameters and cookies exclude nothing, since a request may repeat them.
    pub fn may_overlap(&self, other: &Self) -> bool {
        let hosts = self.host.as_ref().zip(other.host.as_ref());
        let paths = self.path.as_ref().zip(other.path.as_ref());
        let share_method = self.methods.is_empty()
            || other.methods.is_empty()
            || self.methods.iter().any(|method| other.methods.contains(method));

        share_method
            && hosts.is_none_or(|(one, other)| hosts_may_overlap(one, other))
            && paths.is_none_or(|(one, other)| paths_may_overlap(one, other))
            && !self
                .constraints
                .iter()
                .any(|own| other.constraints.iter().any(|one| one.contradicts(own)))
    }
}

fn first_non_empty<T: Clone>(one: &[T], other: &[T]) -> Vec<T> {
    if one.is_empty() { other } else { one }.to_vec()
}

fn hosts_may_overlap(one: &HostPattern, other: &HostPattern) -> bool {
    (one.is_regex() && other.is_regex()) || hosts_overlap(one, other)
}

fn paths_may_overlap(one: &PathPattern, other: &PathPattern) -> bool {
    let are_different = |(one, other): (&Option<Box<str>>, &Option<Box<str>>)| {
        let both = one.as_ref().zip(other.as_ref());
        both.is_some_and(|(one, other)| one != other && !one.contains('%') && !other.contains('%'))
    };
    if one.segments().iter().zip(other.segments()).any(are_different) {
        return false;
    }

    let texts = [one, other].map(ToString::to_string);
    let has_one_spelling = |text: &String| text.is_ascii() && !text.contains(['%', ';', ' ']);
    let are_regexes = one.regex().is_some() && other.regex().is_some();
    if !are_regexes && texts.iter().all(has_one_spelling) && !paths_overlap(one, other) {
        return false;
    }

    let one = literal_start(&texts[0]);
    let other = literal_start(&texts[1]);
    one.starts_with(other) || other.starts_with(one)
}

/// A text with which every match of the pattern begins.
fn literal_start(pattern: &str) -> &str {
    if pattern.contains('|') {
        return "";
    }

    let pattern = pattern.trim_start_matches(['~', '^']);
    let rest = pattern.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || "/-_".contains(c));
    // The last character is optional before a quantifier, and so is the slash of `/**`.
    let optional = usize::from(rest.starts_with(['*', '?', '{']));
    &pattern[..(pattern.len() - rest.len()).saturating_sub(optional)]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn when(path: &str, order: Option<u16>) -> RouteConditions {
        RouteConditions { path: Some(path.parse().unwrap()), order, ..RouteConditions::default() }
    }

    #[test]
    fn the_intersection_has_every_common_path_and_outranks_the_winner() {
        let patterns = r"/** /a /a/ /a/** /a/b /*/b /a/*/** ~/a.* ~/ab?.* ~/a/b/.* ~.*\.c ~/x|/a";
        let paths = ["/", "/a", "/a/", "/ab", "/a/b", "/a/b/d.c", "/a.c", "/x", "/x/b"];
        let matches = |when: &RouteConditions, path| when.path.as_ref().unwrap().matches(path);
        for guard in patterns.split(' ').map(|path| when(path, None)) {
            let winners =
                patterns.split(' ').flat_map(|path| [when(path, None), when(path, Some(1))]);
            for winner in winners {
                for path in
                    paths.iter().filter(|path| matches(&guard, path) && matches(&winner, path))
                {
                    let common = guard.intersection_above(&winner).expect(path);
                    assert!(matches(&common, path) && common.outranks(&winner), "{common:?}");
                }
            }
        }
    }

    #[test]
    fn different_beginnings_have_no_intersection() {
        for [one, other] in [["~/admin.*", "~/api.*"], ["~/admin.*", "/api/**"], ["/a/**", "/ab"]] {
            assert_eq!(when(one, None).intersection_above(&when(other, None)), None);
        }
    }
}
