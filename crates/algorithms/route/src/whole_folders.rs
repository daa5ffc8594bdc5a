//! Finds the folders in which a path regex matches everything, however the regex is written.
//!
//! The regex becomes a deterministic automaton. A folder is matched as a whole if every state that
//! can follow it is a match.

use std::hash::{Hash, Hasher};
use std::sync::{Arc, OnceLock};

use evenkeel_types::Regex;
use regex_automata::hybrid::dfa::DFA;
use regex_automata::nfa::thompson;
use regex_automata::util::{start, syntax};
use regex_automata::{Anchored, MatchKind};

use crate::path::spellings::text_with_path_spellings;

/// The folders of one regex. They are found at first use, since only guards beside rewrites need them.
#[derive(Debug, Clone, Default)]
pub(crate) struct WholeFolders(OnceLock<Option<Arc<Automaton>>>);

impl WholeFolders {
    /// Whether `regex` matches every longer path that begins with `folder`. Each call must pass the
    /// same regex.
    pub(crate) fn contains(&self, regex: &Regex, folder: &str) -> bool {
        let automaton = self.0.get_or_init(|| {
            let text = text_with_path_spellings(regex.as_str());
            Automaton::of(&text).map(Arc::new)
        });
        automaton.as_ref().is_some_and(|automaton| automaton.matches_all_in(folder))
    }
}

// The folders follow from the regex, so they play no part when patterns are compared.
impl PartialEq for WholeFolders {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for WholeFolders {}

impl Hash for WholeFolders {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// The automaton of a regex that matches at least one whole folder.
#[derive(Debug)]
struct Automaton {
    /// For each byte, its position in [`State::next`]; `None` if no canonical path has that byte.
    columns: [Option<u8>; 128],
    /// The first one is the start state. Their numbers are bytes, which limits the cost of a regex.
    states: Vec<State>,
}

#[derive(Debug)]
struct State {
    /// `None` for a slash after a slash, since repeated slashes are merged before a regex is applied.
    next: Box<[Option<u8>]>,
    /// The text up to this state matches, and so does every longer text.
    always_matches: bool,
}

impl Automaton {
    /// Returns `None` if there is no such folder, or if that is unknown because the regex has a
    /// look-ahead or more than 256 states.
    fn of(regex: &str) -> Option<Self> {
        // Without a repetition, a regex cannot match paths of every length.
        if !regex.contains(['*', '+', '{']) {
            return None;
        }

        // Clearing the cache would renumber the states, so it must be an error.
        let config = DFA::config().match_kind(MatchKind::All).minimum_cache_clear_count(Some(0));
        let dfa = DFA::builder()
            .configure(config)
            .syntax(syntax::Config::new().unicode(false).utf8(false))
            .thompson(thompson::Config::new().utf8(false))
            .build(&format!("(?:{regex})$"))
            .ok()?;

        let (columns, examples) = columns(&dfa);
        let mut automaton = Self { columns, states: explore(&dfa, &examples)? };
        automaton.propagate_mismatches();

        automaton.states.iter().any(|state| state.always_matches).then_some(automaton)
    }

    fn matches_all_in(&self, folder: &str) -> bool {
        let mut state = &self.states[0];
        for byte in folder.bytes() {
            let Some(Some(column)) = self.columns.get(usize::from(byte)) else { return false };
            if let Some(next) = state.next[usize::from(*column)] {
                state = &self.states[usize::from(next)];
            }
        }

        self.matches_all_after(state)
    }

    fn matches_all_after(&self, state: &State) -> bool {
        state.next.iter().flatten().all(|next| self.states[usize::from(*next)].always_matches)
    }

    /// Clears `always_matches` in every state that can lead to a mismatch.
    fn propagate_mismatches(&mut self) {
        while let Some(index) = self
            .states
            .iter()
            .position(|state| state.always_matches && !self.matches_all_after(state))
        {
            self.states[index].always_matches = false;
        }
    }
}

/// Gives the bytes that the regex treats alike one column, and the slash its own. Also returns one
/// byte of each column.
fn columns(dfa: &DFA) -> ([Option<u8>; 128], Vec<u8>) {
    let classes = dfa.byte_classes();
    let mut columns = [None; 128];
    let mut examples = Vec::new();

    for byte in (b'!'..=b'~').filter(|byte| !b"?#".contains(byte)) {
        let is_like_last = examples.last().is_some_and(|&last| {
            classes.get(last) == classes.get(byte) && last != b'/' && byte != b'/'
        });
        if !is_like_last {
            examples.push(byte);
        }
        columns[usize::from(byte)] = u8::try_from(examples.len() - 1).ok();
    }
    (columns, examples)
}

/// All states that these bytes lead to. At first, every match has `always_matches`.
fn explore(dfa: &DFA, bytes: &[u8]) -> Option<Vec<State>> {
    let mut cache = dfa.create_cache();
    let anchored = start::Config::new().anchored(Anchored::Yes);
    let start = dfa.start_state(&mut cache, &anchored).ok()?;
    let mut found = vec![(start, false)];
    let mut states = Vec::new();

    while let Some(&(id, is_after_slash)) = found.get(states.len()) {
        let mut next = Vec::with_capacity(bytes.len());
        for byte in bytes {
            let is_slash = *byte == b'/';
            if is_slash && is_after_slash {
                next.push(None);
                continue;
            }

            let reached = (dfa.next_state(&mut cache, id, *byte).ok()?, is_slash);
            let number = found.iter().position(|known| *known == reached).unwrap_or(found.len());
            if number == found.len() {
                found.push(reached);
            }
            next.push(Some(u8::try_from(number).ok()?));
        }

        let is_match = dfa.next_eoi_state(&mut cache, id).ok()?.is_match();
        states.push(State { next: next.into(), always_matches: is_match });
    }
    Some(states)
}
