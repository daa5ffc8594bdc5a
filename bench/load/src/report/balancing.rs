//! The values for the table and the plot in the guide to algorithms.

use minijinja::{Value, context};

use crate::report::summary::{RowResults, display_name};
use crate::report::table::PeerResults;

/// `None` unless this is a complete balancing row.
pub(super) fn values(RowResults { row, entries }: &RowResults) -> Option<Value> {
    let cell = |entry: &PeerResults| {
        let name =
            if entry.peer.name == "evenkeel" { "auto" } else { display_name(&entry.peer.name) };
        let failed = entry.figure(2);
        context! {
            name,
            p99 => entry.figure(0).round() as u64,
            ideal => entry.figure(1).round() as u64,
            ratio => entry.figure(0) / entry.figure(1),
            failed => if failed >= 0.05 { format!(" ({failed:.1}% failed)") } else { String::new() },
        }
    };
    let lines = row.variants.iter().enumerate().map(|(variant, work)| {
        let cells: Vec<_> =
            entries.iter().filter(|entry| entry.variant == variant).map(cell).collect();
        context! { label => work.label.as_str(), cells }
    });
    let is_complete = !entries.is_empty() && entries.iter().all(|entry| !entry.samples.is_empty());
    (row.variants[0].scenario.is_some() && is_complete)
        .then(|| context! { lines => lines.collect::<Vec<_>>() })
}
