//! The counts of `status errors`.

use evenkeel_telemetry::humanize::count;
use evenkeel_types::Reason;
use serde::Serialize;

use super::{BAD, PLAIN, TableStyle, number, render, text};

/// How often something of a listener has ended for one reason.
#[derive(Debug, Serialize)]
pub(crate) struct ReasonCount {
    pub(crate) listener: String,
    /// `requests` or `connections`.
    pub(crate) ended: &'static str,
    pub(crate) reason: String,
    pub(crate) count: u64,
}

pub(crate) fn reasons(counts: &[ReasonCount], table_style: TableStyle) -> String {
    let columns = [
        text("LISTENER"),
        text("REASON"),
        number("COUNT"),
        text("ENDED"),
        text("MEANING").elastic(),
    ];
    let row = |one: &ReasonCount| {
        let reason = one.reason.parse::<Reason>().ok();
        let cells = [
            one.listener.clone(),
            one.reason.clone(),
            count(one.count),
            one.ended.to_owned(),
            reason.map_or("-", Reason::meaning).to_owned(),
        ];
        (if reason.is_some_and(Reason::is_failure) { BAD } else { PLAIN }, cells)
    };
    render(table_style, columns, counts.iter().map(row))
}
