//! Whether a row reached its goals.

use crate::report::table::{PeerResults, best_peer, columns};
use crate::rows::{Benchmark, Goal};

/// Each goal and its result, as a sentence.
pub(crate) fn of(row: &Benchmark, entries: &[PeerResults]) -> Vec<String> {
    row.aims.iter().map(|aim| evaluate(row, *aim, entries)).collect()
}

fn evaluate(row: &Benchmark, aim: Goal, entries: &[PeerResults]) -> String {
    let columns = columns(entries);
    let head = |column: usize| columns.get(column).map_or("no figure", |(head, _)| *head);

    // Beside the current build, another one such as the last release is only there for comparison.
    let is_current = |entry: &PeerResults| entry.peer.name == "evenkeel";
    let has_current = entries.iter().any(is_current);
    let is_judged = |e: &PeerResults| if has_current { is_current(e) } else { e.peer.is_ours() };
    let ours = || entries.iter().filter(|e| is_judged(e) && !e.samples.is_empty());

    let worst = |stats: Vec<f64>| stats.into_iter().max_by(f64::total_cmp);
    let (aim, found, bound) = match aim {
        Goal::OfBestPeer(column, bound) => {
            let best = |entry: &PeerResults| {
                best_peer(entries, entry.variant, column).filter(|best| *best > 0.0)
            };
            let ratios =
                ours().filter_map(|entry| Some(entry.figure(column) / best(entry)?)).collect();
            (format!("{} at most {bound:.2} × the best peer's", head(column)), worst(ratios), bound)
        }
        Goal::OfNginx(bound) => {
            let nginx = entries.iter().filter(|e| e.peer.kind == "nginx" && !e.samples.is_empty());
            let ratio = |e: &PeerResults| {
                Some(e.figure(0) / nginx.clone().find(|n| n.variant == e.variant)?.figure(0))
            };
            (
                format!("{} at most {bound:.2} × nginx's", head(0)),
                worst(ours().filter_map(ratio).collect()),
                bound,
            )
        }
        Goal::Growth(bound) => {
            let last = row.variants.len() - 1;
            let at = |variant: usize| {
                ours().find(|entry| entry.variant == variant).map(|entry| entry.figure(0))
            };
            let growth = at(0).zip(at(last)).map(|(first, last)| last / first);
            let first = &row.variants[0].label;
            let last = &row.variants[last].label;
            (
                format!("{} with {last} at most {bound:.2} × that with {first}", head(0)),
                growth,
                bound,
            )
        }
        Goal::Excess { figure, variants, most: max } => {
            let [one, other] = variants.map(|at| {
                ours().find(|entry| entry.variant == at).map(|entry| entry.figure(figure))
            });
            let [with, than] = variants.map(|at| &row.variants[at].label);
            let aim = format!("{} with {with} at most {max} more than with {than}", head(figure));
            (aim, one.zip(other).map(|(one, other)| one - other), max)
        }
        Goal::Below(column, bound) => {
            let stats = ours().map(|entry| entry.figure(column)).collect();
            (format!("{} below {bound}", head(column)), worst(stats), bound)
        }
    };
    match found {
        None => format!("not judged: {aim}"),
        Some(found) if found <= bound => format!("met: {aim}: {found:.2}"),
        // With a miss that rounding would hide, show more digits.
        Some(found) if format!("{found:.2}") == format!("{bound:.2}") => {
            format!("MISSED: {aim}: {found:.4}")
        }
        Some(found) => format!("MISSED: {aim}: {found:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::table::tests::entry;
    use crate::rows;

    /// The results of the goals of a row whose peers have these costs in these variants.
    fn goal_results(name: &str, runs: &[(&'static str, usize, f64)]) -> Vec<String> {
        let row = rows::all().unwrap().into_iter().find(|row| row.name == name).unwrap();
        let entries: Vec<PeerResults> =
            runs.iter().map(|(peer, variant, cost)| entry(peer, *variant, &[*cost])).collect();
        of(&row, &entries)
    }

    #[test]
    fn an_older_build_is_not_judged() {
        let row = rows::all().unwrap().into_iter().find(|row| row.name == "http1").unwrap();
        let mut old = entry("evenkeel", 0, &[30.0]);
        old.peer.name = "evenkeel-old".into();

        let entries = [old, entry("evenkeel", 0, &[8.0]), entry("nginx", 0, &[10.0])];
        assert_eq!(of(&row, &entries), ["met: cost at most 0.85 × the best peer's: 0.80"]);
    }

    #[test]
    fn every_kind_of_aim_is_met_or_missed() {
        let http1 = |ours| {
            goal_results(
                "http1",
                &[("evenkeel", 0, ours), ("nginx", 0, 10.0), ("haproxy", 0, 12.0)],
            )
        };
        assert_eq!(http1(8.0), ["met: cost at most 0.85 × the best peer's: 0.80"]);
        assert_eq!(http1(9.0), ["MISSED: cost at most 0.85 × the best peer's: 0.90"]);
        let alone = goal_results("http1", &[("evenkeel", 0, 8.0)]);
        assert_eq!(alone, ["not judged: cost at most 0.85 × the best peer's"]);
        let grown = goal_results(
            "targets",
            &[("evenkeel", 0, 10.0), ("evenkeel", 1, 30.0), ("evenkeel", 2, 11.0)],
        );
        assert_eq!(
            grown,
            ["met: cost with 10,000 targets at most 1.20 × that with 10 targets: 1.10"]
        );
        let mut row = rows::all().unwrap().into_iter().find(|row| row.name == "tunnel").unwrap();
        row.aims = vec![Goal::Excess { figure: 0, variants: [1, 0], most: 0.3 }];
        let added = of(
            &row,
            &[
                entry("evenkeel", 0, &[10.0]),
                entry("evenkeel", 1, &[10.5]),
                entry("evenkeel", 2, &[11.0]),
            ],
        );
        assert_eq!(added, ["MISSED: cost with an agent at most 0.3 more than with no agent: 0.50"]);
        let late = goal_results("start", &[("evenkeel", 0, 20.0), ("evenkeel", 1, 120.0)]);
        assert_eq!(late, ["MISSED: cost below 100: 120.00"]);
    }
}
