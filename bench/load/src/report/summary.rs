//! The summary table of the page: one line for each variant of each row.

use crate::peers::Peer;
use crate::report::table::{EMPTY_CELL, PeerResults, Table, columns};
use crate::rows::Benchmark;
use crate::speed::MAX_VARIATION;

/// The peers that always have a column, in this order.
const MAIN_PEERS: [&str; 2] = ["nginx", "haproxy"];
/// Replaces a ratio if one of the figures is not positive, which a difference may be.
const NO_RATIO: &str = "n/a";
/// Replaces a ratio of paired runs that disagree.
const UNSTEADY: &str = "unsteady";

/// What a table shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Figures {
    /// Evenkeel's own figure, its range, and the ratios.
    All,
    /// The ratios of paired runs, each with its range.
    PairedRatios,
}

/// A requested row and its results.
#[derive(Debug)]
pub(crate) struct RowResults {
    pub(crate) row: Benchmark,
    /// Empty if the row could not be set up, or has not run yet.
    pub(crate) entries: Vec<PeerResults>,
}

/// The table without its fixed column names.
#[derive(Debug)]
pub(crate) struct Summary {
    /// The names of the peers that have a column of ratios.
    pub(crate) peers: Vec<String>,
    pub(crate) lines: Table,
}

/// Compares `ours` with every other peer that took part in a row.
pub(crate) fn of(results: &[RowResults], ours: &Peer, shown: Figures) -> Summary {
    let mut peers = MAIN_PEERS.to_vec();
    for entry in results.iter().flat_map(|results| &results.entries) {
        if entry.peer.name != ours.name
            && !entry.peer.is_other_algorithm()
            && !peers.contains(&&*entry.peer.name)
        {
            peers.push(&entry.peer.name);
        }
    }
    let mut lines = Table::new();
    for results in results {
        let variants = 0..results.row.variants.len();
        lines.extend(variants.map(|variant| line(results, variant, &ours.name, &peers, shown)));
    }
    Summary { peers: peers.into_iter().map(|name| display_name(name).to_owned()).collect(), lines }
}

fn line(
    results: &RowResults,
    variant: usize,
    ours: &str,
    peers: &[&str],
    shown: Figures,
) -> Vec<String> {
    let RowResults { row, entries } = results;
    let digits = columns(entries).first().map_or(0, |(_, digits)| *digits);
    let entries: Vec<&PeerResults> = entries.iter().filter(|e| e.variant == variant).collect();
    let measured = |name: &str| {
        entries.iter().find(|entry| entry.peer.name == name && !entry.samples.is_empty())
    };
    let ours = measured(ours);
    let ratios = peers.iter().map(|peer| {
        let (ours, theirs) = (ours?.figure(0), measured(peer)?);
        Some(match shown {
            Figures::All => ratio(ours, theirs.figure(0)),
            Figures::PairedRatios => paired_ratio(ours, theirs),
        })
    });
    let label = &row.variants[variant].label;
    let separator = if label.is_empty() { "" } else { ": " };
    let workload = format!("{}{separator}{label} (`{}`)", row.title, row.name);
    let mut cells = vec![Some(workload)];
    if shown == Figures::All {
        cells.push(Some(row.measures.clone()));
        cells.push(ours.map(|ours| format!("{:.digits$}", ours.figure(0))));
        cells.push(ours.map(|ours| ours.spread(digits)));
    }
    let cells = cells.into_iter().chain(ratios);
    let mut cells: Vec<_> =
        cells.map(|cell| cell.unwrap_or_else(|| EMPTY_CELL.to_owned())).collect();
    let has_size = |entry: &&&PeerResults| {
        let work = &row.variants[variant];
        work.compress.is_some() && !work.neighbour && !entry.samples.is_empty()
    };
    let size = |entry: &&PeerResults| {
        format!("{} {:.1} kB", display_name(&entry.peer.name), entry.figure(2))
    };
    let sizes = entries.iter().filter(has_size).map(size);
    cells.push(
        sizes
            .chain(Some(notes(&entries)).filter(|all| !all.is_empty()))
            .collect::<Vec<_>>()
            .join("; "),
    );
    cells
}

fn ratio(ours: f64, theirs: f64) -> String {
    if ours > 0.0 && theirs > 0.0 { format!("{:.2}", ours / theirs) } else { NO_RATIO.to_owned() }
}

/// The ratio to a peer whose costs are corrected for the machine's speed, with its range.
fn paired_ratio(ours: f64, theirs: &PeerResults) -> String {
    let [low, high] = theirs.cost_range();
    if high > low * MAX_VARIATION {
        return UNSTEADY.to_owned();
    }
    format!("{} ({}–{})", ratio(ours, theirs.figure(0)), ratio(ours, high), ratio(ours, low))
}

/// The marks of a line. Error messages stay in the terminal, since they contain local paths.
fn notes(entries: &[&PeerResults]) -> String {
    if entries.is_empty() {
        return "not measured".to_owned();
    }
    let mark = |mark: &str, applies: fn(&PeerResults) -> bool| {
        let marked = entries.iter().filter(|entry| applies(entry));
        let names: Vec<&str> = marked.map(|entry| display_name(&entry.peer.name)).collect();
        (!names.is_empty()).then(|| format!("{mark} ({})", names.join(", ")))
    };
    let marks = [
        mark("failed", |entry| entry.error.is_some()),
        mark("errors", |entry| entry.errors() > 0),
        mark("busy core", |entry| entry.noise().is_some()),
        entries.iter().any(|entry| entry.is_load_bound()).then(|| "load-bound".to_owned()),
    ];
    marks.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

pub(super) fn display_name(peer: &str) -> &str {
    match peer {
        "caddy" => "Caddy",
        "evenkeel" => "Evenkeel",
        "haproxy" => "HAProxy",
        "traefik" => "Traefik",
        other => other,
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::peers::tests::peer;
    use crate::report::table::tests::entry;
    use crate::rows;
    use crate::stats::usage::CoreUsage;

    /// The row of this name with these results.
    pub(crate) fn results(name: &str, entries: Vec<PeerResults>) -> RowResults {
        let row = rows::all().unwrap().into_iter().find(|row| row.name == name).unwrap();
        RowResults { row, entries }
    }

    /// The cells of each line after the workload and the unit.
    fn numbers(summary: &Summary) -> Vec<String> {
        summary.lines.iter().map(|line| line[2..].join("|")).collect()
    }

    #[test]
    fn every_variant_has_a_line_with_ratios_to_the_peers_that_ran() {
        let runs = [
            ("evenkeel", 0, &[8.0, 9.0, 4.0][..]),
            ("nginx", 0, &[10.0, 22.0]),
            ("pen", 0, &[4.0]),
            ("evenkeel", 1, &[9.0]),
            ("nginx", 1, &[6.0]),
        ];
        let entries = runs.map(|(name, variant, costs)| entry(name, variant, costs));
        let summary = of(&[results("udp", entries.into())], &peer("evenkeel"), Figures::All);
        assert_eq!(summary.peers, ["nginx", "HAProxy", "pen"]);
        assert_eq!(numbers(&summary), ["8.00|4.00–9.00|0.50|–|2.00|", "9.00|9.00–9.00|1.50|–|–|"]);
        assert_eq!(
            summary.lines[1][..2],
            ["UDP proxy: 512 flows (`udp`)", "CPU µs per round trip"]
        );
    }

    #[test]
    fn another_build_of_evenkeel_is_a_peer() {
        let mut old = entry("evenkeel", 0, &[10.0]);
        old.peer.name = "evenkeel-old".to_owned();
        let entries = vec![old, entry("evenkeel", 0, &[9.0])];
        let summary = of(&[results("http1", entries)], &peer("evenkeel"), Figures::All);
        assert_eq!(summary.peers, ["nginx", "HAProxy", "evenkeel-old"]);
        assert_eq!(numbers(&summary), ["9.00|9.00–9.00|–|–|0.90|"]);
    }

    #[test]
    fn a_paired_ratio_is_withheld_if_its_runs_differ_by_more_than_a_fifth() {
        let runs = [
            ("evenkeel", [10.0, 10.0, 10.0]),
            ("nginx", [20.0, 23.8, 22.0]),
            ("haproxy", [20.0, 24.2, 22.0]),
        ];
        let entries = runs.map(|(name, costs)| entry(name, 0, &costs));
        let summary =
            of(&[results("http1", entries.into())], &peer("evenkeel"), Figures::PairedRatios);
        assert_eq!(summary.lines[0][1..], ["0.45 (0.42–0.50)", "unsteady", ""]);
    }

    #[test]
    fn only_positive_figures_have_a_ratio() {
        for (ours, theirs) in [(-0.1, 1.0), (1.0, -0.1), (-1.0, -1.0), (1.0, 0.0), (0.0, 1.0)] {
            assert_eq!(ratio(ours, theirs), "n/a");
        }
    }

    #[test]
    fn failures_are_marked_and_keep_the_other_results() {
        let failed =
            |name| PeerResults { error: Some("/a/path".to_owned()), ..entry(name, 0, &[]) };
        let good = |name| entry(name, 0, &[2.0]);
        let rows = [
            results("tcp-bulk", Vec::new()),
            results("h2", vec![failed("evenkeel"), failed("haproxy"), good("nginx")]),
            results("http1", vec![good("evenkeel"), good("haproxy"), failed("nginx")]),
        ];
        assert_eq!(
            numbers(&of(&rows, &peer("evenkeel"), Figures::All)),
            [
                "–|–|–|–|not measured",
                "–|–|–|–|failed (Evenkeel, HAProxy)",
                "2.00|2.00–2.00|–|1.00|failed (nginx)"
            ]
        );
    }

    #[test]
    fn errors_and_busy_cores_are_marked() {
        let usage = |proxy_share, proxy_cores, load_cores| CoreUsage {
            proxy_share,
            proxy_cores,
            load_cores,
            shared: false,
        };
        for (busy, errors, expected) in [
            (usage(0.97, 0.99, 1.0), 0, ""),
            (usage(0.97, 0.99, 0.7), 3, "errors (nginx)"),
            (usage(0.5, 0.99, 0.7), 0, "busy core (nginx)"),
            (usage(0.6, 0.6, 1.0), 0, "load-bound"),
            (usage(0.5, 0.6, 1.0), 1, "errors (nginx); busy core (nginx); load-bound"),
            (CoreUsage { shared: true, ..usage(0.5, 0.6, 1.0) }, 0, ""),
        ] {
            let mut nginx = entry("nginx", 0, &[1.0]);
            (nginx.samples[0].busy, nginx.samples[0].errors) = (Some(busy), errors);
            assert_eq!(notes(&[&entry("evenkeel", 0, &[1.0]), &nginx]), expected);
        }
    }
}
