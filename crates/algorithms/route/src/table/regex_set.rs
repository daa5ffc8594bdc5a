//! Searches many path regexes in one pass, to skip those that cannot match.
//!
//! The set only narrows the search: each remaining route is still tested itself. So if the set is
//! too large, or its automaton gives up, routes are tried one by one with the same result.

use std::fmt;
use std::sync::Arc;

use evenkeel_types::Regex;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::{self, WhichCaptures};
use regex_automata::util::pool::Pool;
use regex_automata::util::syntax;
use regex_automata::{Anchored, Input};

use crate::conditions::Request;
use crate::path::loose::LoosePath;
use crate::path::variants::with_single_slashes;
use crate::pattern::PathPattern;

/// Fewer expressions are tried one by one about as fast.
pub(super) const MIN_SET_SIZE: usize = 8;
const MAX_NFA_BYTES: usize = 32 << 20;
/// The most memory for the automaton's states, in each thread. It is allocated as it is needed.
const MAX_CACHE_BYTES: usize = 8 << 20;
/// A full cache is cleared only if each state has served this many bytes. Paths that keep creating
/// states thus cannot keep a worker busy.
const MIN_BYTES_PER_STATE: usize = 100;

type NewCache = Box<dyn Fn() -> Cache + Send + Sync>;

/// The regexes of a list of routes, followed by their forms for paths in lower case.
pub(super) struct RegexSet {
    dfa: Arc<DFA>,
    caches: Pool<Cache, NewCache>,
    routes: usize,
}

impl RegexSet {
    /// Returns `None` if a pattern has no regex, or the set is too large.
    pub(super) fn new(patterns: &[&PathPattern]) -> Option<Self> {
        let mut texts = Vec::new();
        for pattern in patterns {
            texts.push(pattern.own_regex()?.compiled_text());
        }
        let lower_case = patterns.iter().filter_map(|pattern| pattern.lower_case_regex());
        texts.extend(lower_case.map(Regex::compiled_text));

        let config = DFA::config()
            .cache_capacity(MAX_CACHE_BYTES)
            .minimum_cache_clear_count(Some(0))
            .minimum_bytes_per_state(Some(MIN_BYTES_PER_STATE));
        let nfa = thompson::Config::new()
            .utf8(false)
            .which_captures(WhichCaptures::None)
            .nfa_size_limit(Some(MAX_NFA_BYTES));
        let dfa = DFA::builder()
            .configure(config)
            .syntax(syntax::Config::new().unicode(false).utf8(false))
            .thompson(nfa)
            .build_many(&texts)
            .ok()?;

        let dfa = Arc::new(dfa);
        let shared = Arc::clone(&dfa);
        let new_cache: NewCache = Box::new(move || shared.create_cache());
        Some(Self { dfa, caches: Pool::new(new_cache), routes: patterns.len() })
    }

    /// The number of routes at the start of the list that cannot match the request.
    pub(super) fn mismatches_before(&self, request: &impl Request) -> usize {
        let path = with_single_slashes(request.path());
        let texts = [Some(path.as_bytes()), request.decoded_path()].into_iter().flatten();
        let first = texts.filter_map(|text| self.first_candidate(text)).min();
        first.unwrap_or(self.routes).min(self.routes)
    }

    /// Returns false if no route matches any reading of the path.
    pub(super) fn may_match_loosely(&self, path: &LoosePath<'_>) -> bool {
        path.any_text(|text| self.first_candidate(text).is_some())
    }

    /// The first expression that may match. All are anchored at both ends, so their order decides.
    fn first_candidate(&self, text: &[u8]) -> Option<usize> {
        let input = Input::new(text).anchored(Anchored::Yes);
        match self.dfa.try_search_fwd(&mut self.caches.get(), &input) {
            Ok(found) => found.map(|found| found.pattern().as_usize()),
            Err(_gave_up) => Some(0),
        }
    }
}

impl fmt::Debug for RegexSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a set of {} regexes", self.routes)
    }
}
