//! Finds a text that matches some regular expressions and not others, by searching the product of
//! their automata. That decides both inclusion and overlap.

use std::collections::{BTreeSet, VecDeque};

use regex_automata::hybrid::dfa::DFA;
use regex_automata::nfa::thompson;
use regex_automata::util::{start, syntax};
use regex_automata::{Anchored, MatchKind};

const MAX_STATES: usize = 5_000;

/// An expression that a whole text must match, or must not.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Term {
    pub(super) regex: String,
    pub(super) is_negated: bool,
}

#[derive(Debug, PartialEq)]
pub(super) enum Solution {
    /// One of the shortest.
    Text(String),
    None,
    /// The search was too large.
    Unknown,
}

pub(super) fn solve(terms: &[Term]) -> Solution {
    search(terms).unwrap_or(Solution::Unknown)
}

fn search(terms: &[Term]) -> Option<Solution> {
    let automata: Vec<_> =
        terms.iter().map(|term| automaton(&term.regex)).collect::<Option<_>>()?;
    let mut caches: Vec<_> = automata.iter().map(DFA::create_cache).collect();
    let alphabet = alphabet(&automata);

    let anchored = start::Config::new().anchored(Anchored::Yes);
    let first =
        automata.iter().zip(&mut caches).map(|(dfa, cache)| dfa.start_state(cache, &anchored).ok());
    let mut open = VecDeque::from([(first.collect::<Option<Vec<_>>>()?, String::new())]);
    let mut seen = BTreeSet::new();

    while let Some((states, text)) = open.pop_front() {
        let mut is_solution = true;
        for (at, term) in terms.iter().enumerate() {
            is_solution &=
                automata[at].next_eoi_state(&mut caches[at], states[at]).ok()?.is_match()
                    != term.is_negated;
        }
        if is_solution {
            return Some(Solution::Text(text));
        }

        for &byte in &alphabet {
            let next = (0..terms.len())
                .map(|at| automata[at].next_state(&mut caches[at], states[at], byte).ok());
            let next: Vec<_> = next.collect::<Option<_>>()?;
            let has_failed =
                next.iter().zip(terms).any(|(state, term)| state.is_dead() && !term.is_negated);
            if !has_failed && seen.insert(next.clone()) {
                open.push_back((next, format!("{text}{}", char::from(byte))));
            }
        }
        if seen.len() > MAX_STATES {
            return None;
        }
    }
    Some(Solution::None)
}

fn automaton(regex: &str) -> Option<DFA> {
    let mut builder = DFA::builder();
    // Clearing the cache would invalidate the states of the search.
    builder.configure(DFA::config().match_kind(MatchKind::All).minimum_cache_clear_count(Some(0)));
    builder.syntax(syntax::Config::new().unicode(false).utf8(false));
    builder.thompson(thompson::Config::new().utf8(false));
    builder.build(&format!("(?:{regex})$")).ok()
}

/// One byte of each set that no automaton tells apart. Those that make a readable path come first.
fn alphabet(automata: &[DFA]) -> Vec<u8> {
    let mut seen = BTreeSet::new();
    let classes =
        |byte| automata.iter().map(|dfa| dfa.byte_classes().get(byte)).collect::<Vec<_>>();
    let bytes = (b'a'..=b'z').chain(b'/'..=b'9').chain(b' '..=u8::MAX).chain(*b"\t");
    bytes.filter(|byte| seen.insert(classes(*byte))).collect()
}
