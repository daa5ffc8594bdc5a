//! The counts of `status errors`.

use evenkeel_telemetry::humanize::count;
use evenkeel_types::Reason;
use serde::Serialize;

use super::{BAD, Columns, PLAIN, TableStyle, number, or_dash, render, text};

/// How often something of a listener has ended for one reason.
#[derive(Debug, Serialize)]
pub(crate) struct ReasonCount {
    pub(crate) listener: String,
    /// `requests` or `connections`.
    pub(crate) ended: &'static str,
    pub(crate) reason: String,
    pub(crate) count: u64,
}

impl ReasonCount {
    /// `None` if this version does not know the reason.
    fn known(&self) -> Option<Reason> {
        self.reason.parse().ok()
    }
}

pub(crate) fn reasons(counts: &[ReasonCount], table_style: TableStyle) -> String {
    let columns: Columns<ReasonCount, _> = [
        (text("LISTENER"), |one| one.listener.clone()),
        (text("REASON"), |one| one.reason.clone()),
        (number("COUNT"), |one| count(one.count)),
        (text("ENDED"), |one| one.ended.to_owned()),
        (text("MEANING").elastic(), |one| or_dash(one.known().map(Reason::meaning))),
    ];
    render(table_style, columns, counts, |one| {
        if one.known().is_some_and(Reason::is_failure) { BAD } else { PLAIN }
    })
}
