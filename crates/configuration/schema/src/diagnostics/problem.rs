//! Problems and hints about a configuration, and how they are displayed.

mod after_load;
mod locate;

use std::borrow::Cow;
use std::fmt;
use std::ops::Range;

use annotate_snippets::renderer::DecorStyle;
use annotate_snippets::{AnnotationKind, Element, Group, Level, Origin, Renderer, Snippet};

pub use locate::{PendingDiagnostic, Position, locate, locate_in_tree};

use crate::tree::KeyPath;

/// All problems with a configuration, which was therefore not applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problems {
    /// Ordered by file and line; never empty.
    pub list: Vec<Problem>,
    /// How many more problems there are beyond [`MAX_PROBLEMS`](crate::limits::MAX_PROBLEMS).
    pub omitted: usize,
}

/// Oddities in a valid configuration that are probably unintended: a pool that nothing uses, a
/// pattern that matches no file. They are reported, but change nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Hints {
    /// Ordered by file and line; usually empty.
    pub list: Vec<Problem>,
    /// How many more hints there are beyond [`MAX_HINTS`](crate::limits::MAX_HINTS).
    pub omitted: usize,
}

/// One problem or hint, with its position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The name of the file or value tree, as given by the caller or by `include`; characters that
    /// could forge a line are escaped.
    pub file: String,
    /// The position in a value tree without text; `line`, `column` and `span` are then zero.
    pub path: Option<KeyPath>,
    /// Counted from 1.
    pub line: usize,
    /// Counted from 1, in characters.
    pub column: usize,
    /// The byte offsets in the file.
    pub span: Range<usize>,
    /// One sentence, without a full stop.
    pub message: String,
    /// If two places conflict, the other one, as `FILE:LINE` or as a key path.
    pub other: Option<String>,
    /// What to do about it.
    pub advice: Option<String>,
    excerpt: Excerpt,
}

/// The line to display, and the part of it to mark.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Excerpt {
    text: String,
    mark: Range<usize>,
}

impl Problems {
    /// One line per problem, without excerpts, and one that counts the omitted ones.
    pub fn lines(&self) -> Vec<String> {
        lines(&self.list, self.omitted)
    }

    /// Every problem with its position, source line and advice, then a line with their number.
    /// `color` adds ANSI escape sequences. Control characters from the file are never passed on.
    pub fn render(&self, color: bool) -> String {
        render(&self.list, self.omitted, &Level::ERROR, "problem", color)
    }
}

impl fmt::Display for Problems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.render(false))
    }
}

impl std::error::Error for Problems {}

impl Hints {
    /// Like [`Problems::lines`].
    pub fn lines(&self) -> Vec<String> {
        lines(&self.list, self.omitted)
    }

    /// Whether there are no hints.
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Like [`Problems::render`]; empty if there are no hints.
    pub fn render(&self, color: bool) -> String {
        if self.is_empty() {
            return String::new();
        }
        render(&self.list, self.omitted, &Level::INFO.with_name("hint"), "hint", color)
    }
}

fn lines(list: &[Problem], omitted: usize) -> Vec<String> {
    let more = (omitted > 0).then(|| format!("and {omitted} more"));
    list.iter().map(ToString::to_string).chain(more).collect()
}

fn render(list: &[Problem], omitted: usize, level: &Level<'_>, kind: &str, color: bool) -> String {
    let renderer = if color { Renderer::styled() } else { Renderer::plain() };
    let renderer = renderer.decor_style(DecorStyle::Ascii);
    let mut text = String::new();
    for problem in list {
        text.push_str(&renderer.render(&[problem.group(level.clone())]));
        text.push_str("\n\n");
    }
    let count = list.len().saturating_add(omitted);
    let shown =
        if omitted > 0 { format!("; the first {} are shown", list.len()) } else { String::new() };
    let plural = if count == 1 { "" } else { "s" };
    text.push_str(&format!("{count} {kind}{plural}{shown}\n"));
    text
}

impl fmt::Display for Problem {
    /// One line: `file:line:column: message (see file:line); advice`. For a value tree, it begins
    /// with `name: key: ` instead.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.place(), self.title())?;
        self.advice.as_ref().map_or(Ok(()), |advice| write!(f, "; {advice}"))
    }
}

impl Problem {
    /// The message and the advice, without a position.
    pub fn text(&self) -> String {
        let message = &self.message;
        self.advice
            .as_ref()
            .map_or_else(|| message.clone(), |advice| format!("{message}; {advice}"))
    }

    fn place(&self) -> String {
        match &self.path {
            None => format!("{}:{}:{}", self.file, self.line, self.column),
            Some(path) if path.0.is_empty() => self.file.clone(),
            Some(path) => format!("{}: {path}", self.file),
        }
    }

    fn title(&self) -> Cow<'_, str> {
        match &self.other {
            Some(other) => format!("{} (see {other})", self.message).into(),
            None => (&*self.message).into(),
        }
    }

    fn group<'a>(&'a self, level: Level<'a>) -> Group<'a> {
        let Excerpt { text, mark } = &self.excerpt;
        let mut elements: Vec<Element<'_>> = Vec::new();
        if self.path.is_some() {
            elements.push(Origin::path(self.place()).into());
        } else if text.is_empty() {
            elements
                .push(Origin::path(&*self.file).line(self.line).char_column(self.column).into());
        } else {
            let mark = AnnotationKind::Primary.span(mark.clone());
            let snippet = Snippet::source(&**text).path(&*self.file).line_start(self.line);
            elements.push(snippet.annotation(mark).into());
        }
        if let Some(advice) = &self.advice {
            elements.push(Level::HELP.message(&**advice).into());
        }
        level.primary_title(self.title()).elements(elements)
    }
}
