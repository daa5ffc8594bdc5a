//! Decides whether two regular expressions can match the same text, by searching the product of
//! their automata.

use std::collections::BTreeSet;

use regex_syntax::hir::{Class, Hir, HirKind};

/// Whether no text matches both as a whole. Assertions and counted repetitions are widened, so
/// `false` means "possibly".
pub(crate) fn are_disjoint(first: &Hir, second: &Hir) -> bool {
    let first = Automaton::new(first);
    let second = Automaton::new(second);
    let mut open = vec![(START, START)];
    let mut seen = BTreeSet::new();
    while let Some((a, b)) = open.pop() {
        if (a, b) == (ACCEPT, ACCEPT) {
            return false;
        }
        if !seen.insert((a, b)) {
            continue;
        }
        let own = &first.0[a];
        let theirs = &second.0[b];
        open.extend(own.empty.iter().map(|next| (*next, b)));
        open.extend(theirs.empty.iter().map(|next| (a, *next)));
        for edge in &own.edges {
            let meets = |other: &&Edge| edge.low <= other.high && other.low <= edge.high;
            open.extend(theirs.edges.iter().filter(meets).map(|other| (edge.to, other.to)));
        }
    }
    true
}

const START: usize = 0;
const ACCEPT: usize = 1;

/// A nondeterministic automaton over bytes.
struct Automaton(Vec<State>);

#[derive(Default)]
struct State {
    /// The states that follow without a byte.
    empty: Vec<usize>,
    edges: Vec<Edge>,
}

struct Edge {
    low: u8,
    high: u8,
    to: usize,
}

impl Automaton {
    fn new(hir: &Hir) -> Self {
        let mut automaton = Self(vec![State::default(), State::default()]);
        automaton.connect(hir, START, ACCEPT);
        automaton
    }

    fn state(&mut self) -> usize {
        self.0.push(State::default());
        self.0.len() - 1
    }

    fn connect(&mut self, hir: &Hir, mut from: usize, to: usize) {
        match hir.kind() {
            HirKind::Empty | HirKind::Look(_) => self.0[from].empty.push(to),
            HirKind::Literal(literal) => {
                for byte in &literal.0 {
                    let next = self.state();
                    self.0[from].edges.push(Edge { low: *byte, high: *byte, to: next });
                    from = next;
                }
                self.0[from].empty.push(to);
            }
            HirKind::Class(Class::Bytes(class)) => {
                self.0[from].edges.extend(class.iter().map(|range| Edge {
                    low: range.start(),
                    high: range.end(),
                    to,
                }));
            }
            HirKind::Class(Class::Unicode(class)) => match class.to_byte_class() {
                Some(class) => self.connect(&Hir::class(Class::Bytes(class)), from, to),
                None => {
                    let any = self.state();
                    self.0[from].empty.push(any);
                    self.0[any].edges.push(Edge { low: 0, high: u8::MAX, to: any });
                    self.0[any].empty.push(to);
                }
            },
            HirKind::Capture(group) => self.connect(&group.sub, from, to),
            HirKind::Alternation(all) => all.iter().for_each(|one| self.connect(one, from, to)),
            HirKind::Concat(all) => {
                for part in all {
                    let next = self.state();
                    self.connect(part, from, next);
                    from = next;
                }
                self.0[from].empty.push(to);
            }
            HirKind::Repetition(repeated) => {
                let before = self.state();
                let after = self.state();
                self.connect(&repeated.sub, before, after);
                self.0[from].empty.push(before);
                self.0[from].empty.extend((repeated.min == 0).then_some(to));
                self.0[after].empty.push(to);
                self.0[after].empty.extend((repeated.max != Some(1)).then_some(before));
            }
        }
    }
}
