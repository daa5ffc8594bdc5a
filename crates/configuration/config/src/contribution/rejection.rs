//! Why a contributed object is not in use.

use std::fmt;

use evenkeel_policy::origin::Origin;
use evenkeel_schema::diagnostics::problem::{PendingDiagnostic, Position, Problem, locate_in_tree};
use evenkeel_schema::read::ReadContext;
use evenkeel_schema::tree::{KeyPath, PathStep, Table};
use evenkeel_schema::values::unsafe_chars::escape_unsafe_chars;

/// A contributed object that is not in use. Displayed with one line per problem, each naming the
/// source, the object and the key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rejection {
    /// Which object it is.
    pub origin: Origin,
    /// What is wrong with it; never empty.
    pub problems: Vec<Problem>,
    /// Whether it is only left out because there are too many objects of its kind.
    pub exceeds_limit: bool,
}

impl Rejection {
    /// A rejection for one problem with a key, such as `when.path`.
    pub fn new(origin: Origin, key: &str, message: &str) -> Self {
        let diagnostic = PendingDiagnostic::new(&Position::default(), escape_unsafe_chars(message));
        let mut problems = locate_in_tree(vec![diagnostic], &origin.to_string(), &Table::new());
        let steps = key.split('.').map(|name| PathStep::Key(name.to_owned()));
        problems[0].path = Some(KeyPath(steps.collect()));
        Self { origin, problems, exceeds_limit: false }
    }

    /// A rejection of an object for which there is no room.
    pub fn of_limit(origin: Origin, key: &str, message: &str) -> Self {
        Self { exceeds_limit: true, ..Self::new(origin, key, message) }
    }

    /// Takes the problems that were reported for an object with these keys, if there are any.
    pub(super) fn take(cx: &ReadContext<'_>, origin: &Origin, keys: &Table) -> Result<(), Self> {
        if !cx.has_problems() {
            return Ok(());
        }
        let problems = locate_in_tree(cx.take_problems(), &origin.to_string(), keys);
        Err(Self { origin: origin.clone(), problems, exceeds_limit: false })
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines: Vec<_> = self.problems.iter().map(ToString::to_string).collect();
        f.write_str(&lines.join("\n"))
    }
}

impl std::error::Error for Rejection {}
