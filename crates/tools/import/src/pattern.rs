//! Sets of strings, and their intersections: a route has one condition for its path, where a rule
//! may have several.

use std::rc::Rc;

use evenkeel_types::Regex;
use regex_syntax::hir::{Class, Hir, HirKind, Look};

use crate::automaton::are_disjoint;

/// The maximum number of regex alternatives that are tracked separately.
const MAX_ALTERNATIVES: usize = 32;

/// A set of texts.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Pattern {
    Glob(Glob),
    Regex(Rc<RegexPattern>),
}

/// Exactly `head`; or `head`, anything, and `tail`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Glob {
    head: Vec<GlobChar>,
    tail: Option<Vec<GlobChar>>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum GlobChar {
    Is(char),
    /// This lower-case letter, or its capital.
    Folded(char),
    Any,
}

/// A regular expression for a whole text.
#[derive(Debug, PartialEq)]
pub(crate) struct RegexPattern {
    regex: Regex,
    /// Every match is in one of these; if `is_exact`, nothing else is.
    bounds: Vec<Glob>,
    is_exact: bool,
    example: String,
}

impl Pattern {
    pub(crate) fn exact(text: &str, ignore_case: bool) -> Self {
        Self::Glob(Glob { head: letters(text, ignore_case), tail: None })
    }

    /// The texts with this beginning and this end.
    pub(crate) fn around(head: &str, tail: &str, ignore_case: bool) -> Self {
        Self::Glob(Glob {
            head: letters(head, ignore_case),
            tail: Some(letters(tail, ignore_case)),
        })
    }

    /// The texts in which a regular expression finds a match; its groups keep their numbers. `None`
    /// if we lack its syntax.
    pub(crate) fn search(regex: &str, ignore_case: bool) -> Option<Self> {
        // PCRE reads these in another way.
        if ["\\<", "\\>", "&&", "~~", "--]", "++", "*+", "?+"].iter().any(|odd| regex.contains(odd))
        {
            return None;
        }
        let hir = parse(regex)?;
        let begins = hir.properties().look_set_prefix().contains(Look::Start);
        let ends = hir.properties().look_set_suffix().contains(Look::End);
        let inner = regex.strip_prefix('^').filter(|_| begins).unwrap_or(regex);
        let inner = inner.strip_suffix('$').filter(|_| ends).unwrap_or(inner);
        let inner = if inner.contains('|') { format!("(?:{inner})") } else { inner.to_owned() };
        let parts = [("(?i)", ignore_case), (".*?", !begins), (&inner, true), (".*", !ends)];
        let whole: String =
            parts.iter().filter(|(_, is_there)| *is_there).map(|(part, _)| *part).collect();
        let regex = Regex::whole(&whole).ok()?;
        let alternatives = alternatives_of(&parse(&whole)?);
        let bounds: Vec<_> = alternatives.iter().map(|tokens| bound(tokens)).collect();
        Some(Self::Regex(Rc::new(RegexPattern {
            regex,
            is_exact: bounds.iter().all(|(_, is_exact)| *is_exact),
            bounds: bounds.into_iter().map(|(glob, _)| glob).collect(),
            example: example(&alternatives),
        })))
    }

    /// Whether this set includes all strings of the other; `false` if that cannot be proved.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        if let Self::Regex(own) = self
            && let Some((text, None)) = other.literals(false)
        {
            return own.regex.matches(text.as_bytes());
        }
        let is_covered = |theirs| self.bounds().iter().any(|own| own.covers(theirs));
        self == other || (self.is_exact() && other.bounds().iter().all(is_covered))
    }

    /// The strings that are in both; `None` if patterns cannot express that.
    pub(crate) fn intersection(&self, other: &Self) -> Option<Vec<Self>> {
        let both = self
            .bounds()
            .iter()
            .flat_map(|own| other.bounds().iter().flat_map(|theirs| own.intersection(theirs)));
        let both: Vec<_> = both.map(Self::Glob).collect();
        let is_single = |pattern: &Self| matches!(pattern.literals(false), Some((_, None)));
        if both.is_empty() {
            Some(both)
        } else if self.covers(other) {
            Some(vec![other.clone()])
        } else if other.covers(self) {
            Some(vec![self.clone()])
        } else if is_single(self) || is_single(other) {
            Some(Vec::new())
        } else {
            (self.is_exact() && other.is_exact()).then_some(both)
        }
    }

    /// Whether no text is in both. It is slower than `intersection`, and decides more cases.
    pub(crate) fn excludes(&self, other: &Self) -> bool {
        let both = parse(&self.regex()).zip(parse(&other.regex()));
        both.is_some_and(|(own, theirs)| are_disjoint(&own, &theirs))
    }

    /// What all its texts begin with, or in reverse what they end with, in lower case. A line break
    /// follows if that is the whole text.
    pub(crate) fn affix(&self, from_end: bool) -> String {
        let of = |glob: &Glob| {
            let mut letters = glob.tail.as_ref().filter(|_| from_end).unwrap_or(&glob.head).clone();
            if from_end {
                letters.reverse();
            }
            let known = letters.split(|letter| *letter == GlobChar::Any).next().unwrap_or_default();
            let is_whole = glob.tail.is_none() && known.len() == letters.len();
            shown(known).to_ascii_lowercase() + if is_whole { "\n" } else { "" }
        };
        let shared = |a: String, b: String| {
            a.chars().zip(b.chars()).take_while(|(a, b)| a == b).map(|(a, _)| a).collect()
        };
        self.bounds().iter().map(of).reduce(shared).unwrap_or_default()
    }

    /// Its head and tail, if they are plain text.
    pub(crate) fn literals(&self, ignores_case: bool) -> Option<(String, Option<String>)> {
        let Self::Glob(Glob { head, tail }) = self else { return None };
        let is_plain = ignores_case
            || head
                .iter()
                .chain(tail.iter().flatten())
                .all(|letter| matches!(letter, GlobChar::Is(_)));
        is_plain.then(|| (shown(head), tail.as_deref().map(shown)))
    }

    /// As a regular expression for the whole text.
    pub(crate) fn regex(&self) -> String {
        let written = |letters: &[GlobChar]| -> String {
            let run = |run: &[GlobChar]| {
                let text = regex_syntax::escape(&shown(run)).replace("\\-", "-");
                if matches!(run, [GlobChar::Folded(_), ..]) { format!("(?i:{text})") } else { text }
            };
            letters
                .chunk_by(|a, b| std::mem::discriminant(a) == std::mem::discriminant(b))
                .map(run)
                .collect()
        };
        match self {
            Self::Regex(expression) => expression.regex.as_str().to_owned(),
            Self::Glob(Glob { head, tail: None }) => written(head),
            Self::Glob(Glob { head, tail: Some(tail) }) => {
                format!("{}.*{}", written(head), written(tail))
            }
        }
    }

    /// One of its texts, or at least a similar one.
    pub(crate) fn example(&self) -> String {
        match self {
            Self::Regex(expression) => expression.example.clone(),
            Self::Glob(Glob { head, tail: None }) => shown(head),
            Self::Glob(Glob { head, tail: Some(tail) }) => {
                format!("{}x{}", shown(head), shown(tail))
            }
        }
    }

    fn bounds(&self) -> &[Glob] {
        match self {
            Self::Glob(glob) => std::slice::from_ref(glob),
            Self::Regex(expression) => &expression.bounds,
        }
    }

    fn is_exact(&self) -> bool {
        !matches!(self, Self::Regex(expression) if !expression.is_exact)
    }
}

impl Glob {
    fn shortest(&self) -> usize {
        self.head.len() + self.tail.as_ref().map_or(0, Vec::len)
    }

    /// Its texts of this length.
    fn stretched(&self, length: usize) -> Option<impl Iterator<Item = GlobChar>> {
        let gap =
            length.checked_sub(self.shortest()).filter(|gap| *gap == 0 || self.tail.is_some())?;
        Some(
            self.head
                .iter()
                .chain(std::iter::repeat_n(&GlobChar::Any, gap))
                .chain(self.tail.iter().flatten())
                .copied(),
        )
    }

    fn intersection(&self, other: &Self) -> Vec<Self> {
        let at = |length| -> Option<Vec<GlobChar>> {
            self.stretched(length)?
                .zip(other.stretched(length)?)
                .map(|(a, b)| a.intersection(b))
                .collect()
        };
        let exact = |length| Some(Self { head: at(length)?, tail: None });
        let shortest = self.shortest().max(other.shortest());
        let (Some(own), Some(theirs)) = (&self.tail, &other.tail) else {
            return exact(shortest).into_iter().collect();
        };
        let cut = self.head.len().max(other.head.len());
        let apart = cut + own.len().max(theirs.len());
        let open = at(apart)
            .map(|both| Self { head: both[..cut].to_vec(), tail: Some(both[cut..].to_vec()) });
        // In shorter texts, the head of one overlaps the tail of the other.
        open.into_iter().chain((shortest..apart).filter_map(exact)).collect()
    }

    fn covers(&self, other: &Self) -> bool {
        // With a gap so wide that neither of its own ends reaches across.
        let length = other.shortest() + other.tail.as_ref().map_or(0, |_| self.shortest() + 1);
        let both = self.stretched(length).zip(other.stretched(length));
        both.is_some_and(|(own, theirs)| own.zip(theirs).all(|(a, b)| a.intersection(b) == Some(b)))
    }
}

impl GlobChar {
    fn intersection(self, other: Self) -> Option<Self> {
        match (self, other) {
            (Self::Any, letter) | (letter, Self::Any) => Some(letter),
            (Self::Is(c), Self::Folded(lower)) | (Self::Folded(lower), Self::Is(c)) => {
                (c.to_ascii_lowercase() == lower).then_some(Self::Is(c))
            }
            _ => (self == other).then_some(self),
        }
    }
}

fn letters(text: &str, ignore_case: bool) -> Vec<GlobChar> {
    let letter = |c: char| {
        if ignore_case && c.is_ascii_alphabetic() {
            GlobChar::Folded(c.to_ascii_lowercase())
        } else {
            GlobChar::Is(c)
        }
    };
    text.chars().map(letter).collect()
}

fn shown(letters: &[GlobChar]) -> String {
    letters
        .iter()
        .map(|letter| if let GlobChar::Is(c) | GlobChar::Folded(c) = letter { *c } else { 'x' })
        .collect()
}

/// A part of one alternative of a regular expression.
#[derive(Clone, PartialEq)]
enum Token {
    GlobChar(GlobChar),
    /// `.*`
    Anything,
    /// Something else, with an example.
    Other(String),
}

fn parse(regex: &str) -> Option<Hir> {
    regex_syntax::ParserBuilder::new().unicode(false).utf8(false).build().parse(regex).ok()
}

/// The alternatives of a regular expression.
fn alternatives_of(hir: &Hir) -> Vec<Vec<Token>> {
    let one = |token| vec![vec![token]];
    let bounded = |all: Vec<Vec<Token>>| {
        if all.len() > MAX_ALTERNATIVES { one(Token::Other(example(&all))) } else { all }
    };
    match hir.kind() {
        HirKind::Empty => vec![Vec::new()],
        HirKind::Literal(literal) if literal.0.is_ascii() => {
            vec![
                literal
                    .0
                    .iter()
                    .map(|byte| Token::GlobChar(GlobChar::Is(char::from(*byte))))
                    .collect(),
            ]
        }
        HirKind::Literal(_) | HirKind::Look(_) => one(Token::Other(String::new())),
        HirKind::Class(class) => one(match members(class)[..] {
            [upper, lower] if upper.to_ascii_lowercase() == lower => {
                Token::GlobChar(GlobChar::Folded(lower))
            }
            ref all => Token::Other(
                all.iter()
                    .rfind(|c| c.is_ascii_alphanumeric())
                    .or(all.first())
                    .into_iter()
                    .collect(),
            ),
        }),
        HirKind::Capture(group) => alternatives_of(&group.sub),
        HirKind::Repetition(repeated) => match (repeated.min, repeated.max) {
            (0, None) if Some(&*repeated.sub) == parse(".").as_ref() => one(Token::Anything),
            (0, Some(1)) => bounded([alternatives_of(&repeated.sub), vec![Vec::new()]].concat()),
            (least, _) => one(Token::Other(
                example(&alternatives_of(&repeated.sub)).repeat(least.max(1) as usize),
            )),
        },
        HirKind::Alternation(all) => bounded(all.iter().flat_map(alternatives_of).collect()),
        HirKind::Concat(all) => {
            all.iter().map(alternatives_of).fold(vec![Vec::new()], |heads, tails| {
                bounded(
                    heads
                        .iter()
                        .flat_map(|head| tails.iter().map(move |tail| [&head[..], tail].concat()))
                        .collect(),
                )
            })
        }
    }
}

fn members(class: &Class) -> Vec<char> {
    match class {
        Class::Bytes(class) => {
            class.iter().flat_map(|range| range.start()..=range.end()).map(char::from).collect()
        }
        Class::Unicode(class) => {
            class.iter().flat_map(|range| range.start()..=range.end()).take(256).collect()
        }
    }
}

/// The smallest glob around an alternative, and whether they are the same.
fn bound(tokens: &[Token]) -> (Glob, bool) {
    let letter =
        |token: &Token| if let Token::GlobChar(letter) = token { Some(*letter) } else { None };
    let head: Vec<_> = tokens.iter().map_while(letter).collect();
    let Some(last) = tokens.iter().rposition(|token| letter(token).is_none()) else {
        return (Glob { head, tail: None }, true);
    };
    let is_exact = tokens[head.len()..=last].iter().all(|token| *token == Token::Anything);
    (Glob { head, tail: Some(tokens[last..].iter().filter_map(letter).collect()) }, is_exact)
}

fn example(alternatives: &[Vec<Token>]) -> String {
    let text = |token: &Token| match token {
        Token::GlobChar(letter) => shown(&[*letter]),
        Token::Anything => "x".to_owned(),
        Token::Other(text) => text.clone(),
    };
    alternatives.iter().take(1).flatten().map(text).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intersections_and_inclusions_hold_for_all_short_texts() {
        let mut texts = vec![String::new()];
        for index in 0..85 {
            texts.extend(['a', 'A', 'b', '/'].map(|c| format!("{}{c}", texts[index])));
        }
        let matches = |regex: Regex| {
            texts.iter().map(|text| regex.matches(text.as_bytes())).collect::<Vec<_>>()
        };
        let members = |pattern: &Pattern| matches(Regex::whole(&pattern.regex()).unwrap());
        let mut patterns = Vec::new();
        for ignore_case in [false, true] {
            let ends = [("", ""), ("a", ""), ("ab", ""), ("", "ba"), ("a", "a")];
            patterns.extend(ends.map(|(head, tail)| Pattern::around(head, tail, ignore_case)));
            patterns.push(Pattern::exact("aba", ignore_case));
            for regex in ["b", "^a|b$", "^a$|^b$", "(ab|/)$", "^ab?$", "^a[^/]+b"] {
                let pattern = Pattern::search(regex, ignore_case).unwrap();
                let flag = if ignore_case { "(?i)" } else { "" };
                assert_eq!(
                    members(&pattern),
                    matches(Regex::anywhere(&format!("{flag}{regex}")).unwrap()),
                    "{regex}"
                );
                patterns.push(pattern);
            }
        }
        let sets: Vec<_> = patterns.iter().map(|pattern| (pattern, members(pattern))).collect();
        for ((a, in_a), (b, in_b)) in sets.iter().flat_map(|a| sets.iter().map(move |b| (a, b))) {
            let in_both: Vec<_> = in_a.iter().zip(in_b).map(|(a, b)| *a && *b).collect();
            assert!(!a.covers(b) || in_both == *in_b, "{a:?} does not cover {b:?}");
            assert!(!a.excludes(b) || !in_both.contains(&true), "{a:?} and {b:?}");
            for from_end in [false, true] {
                let [own, theirs] = [a, b].map(|pattern| pattern.affix(from_end));
                let are_related = own.starts_with(&theirs) || theirs.starts_with(&own);
                assert!(are_related || !in_both.contains(&true), "{a:?} and {b:?}");
            }
            let Some(parts) = a.intersection(b) else {
                assert!(!a.is_exact() || !b.is_exact());
                continue;
            };
            let parts: Vec<_> = parts.iter().map(members).collect();
            let found: Vec<_> =
                (0..texts.len()).map(|index| parts.iter().any(|part| part[index])).collect();
            assert_eq!(found, in_both, "{a:?} and {b:?}");
        }
    }
}
