//! The results of a row as a table for the terminal.

use comfy_table::CellAlignment::{Left, Right};
use comfy_table::presets;

use crate::peers::Peer;
use crate::stats::usage::{ADDED_COLUMN, CoreUsage, Sample, extremes, median};
use crate::syscalls::SyscallCounts;

/// From this share on, a core counts as fully used.
pub(crate) const SATURATED_CORE: f64 = 0.95;
/// The share of the proxy's core that other processes may use before it is worth a remark.
const MAX_NOISE: f64 = 0.05;
/// A cell without a figure.
pub(crate) const EMPTY_CELL: &str = "–";

/// The results of one peer in one variant of a row.
#[derive(Debug)]
pub(crate) struct PeerResults {
    pub(crate) peer: Peer,
    /// The index of the variant, and its name in the table.
    pub(crate) variant: usize,
    pub(crate) label: String,
    pub(crate) samples: Vec<Sample>,
    /// What went wrong; the remaining runs were skipped.
    pub(crate) error: Option<String>,
    /// System calls per request, if requested.
    pub(crate) calls: Option<SyscallCounts>,
}

/// Lines of cells, the header first, all of the same length.
pub(crate) type Table = Vec<Vec<String>>;

/// Builds a table from lines whose cells carry the names of their columns, the same in every line.
pub(crate) fn with_heads<'h>(lines: impl IntoIterator<Item = Vec<(&'h str, String)>>) -> Table {
    let mut table = Table::new();
    for line in lines {
        let (heads, cells): (Vec<&str>, Vec<String>) = line.into_iter().unzip();
        if table.is_empty() {
            table.push(heads.into_iter().map(str::to_owned).collect());
        }
        table.push(cells);
    }
    table
}

/// The medians of each peer's runs.
pub(crate) fn of(entries: &[PeerResults]) -> Table {
    with_heads(entries.iter().map(|entry| cells(entry, entries)))
}

fn cells(entry: &PeerResults, entries: &[PeerResults]) -> Vec<(&'static str, String)> {
    let mut cells = vec![("proxy", entry.name())];
    for (number, (head, digits)) in columns(entries).into_iter().enumerate() {
        let figure = entry.figure(number);
        cells.push((head, format!("{figure:.digits$}")));
        if number == 0 {
            let smallest =
                entries.iter().find(|e| e.peer.name == entry.peer.name && !e.samples.is_empty());
            cells.push(("spread", entry.spread(digits)));
            cells.push(("× best peer", ratio(figure, best_peer(entries, entry.variant, 0))));
            let grows = head != ADDED_COLUMN && entries.iter().any(|entry| entry.variant > 0);
            cells.extend(
                grows.then(|| {
                    ("× its smallest", ratio(figure, smallest.map(|entry| entry.figure(0))))
                }),
            );
        }
    }
    if entries.iter().any(|entry| entry.busy().is_some()) {
        cells.push((
            "cores busy",
            entry.busy().map_or(EMPTY_CELL.to_owned(), |busy| cores_busy(&busy)),
        ));
    }
    if entry.samples.is_empty() {
        cells[1..].iter_mut().for_each(|(_, cell)| EMPTY_CELL.clone_into(cell));
    }
    if entries.iter().any(|entry| entry.calls.is_some()) {
        let calls = entry
            .calls
            .as_ref()
            .map_or(EMPTY_CELL.to_owned(), |calls| format!("{:.2}", calls.total()));
        cells.push(("calls/request", calls));
    }
    cells.push(("remarks", entry.remarks()));
    cells
}

/// The names of the measured columns and their decimal places.
pub(crate) fn columns(entries: &[PeerResults]) -> Vec<(&'static str, usize)> {
    let stats =
        entries.iter().flat_map(|entry| &entry.samples).map(|sample| &sample.figures).next();
    stats.into_iter().flatten().map(|(head, digits, _)| (*head, *digits)).collect()
}

/// The lowest figure in a column among the other peers, in one variant.
pub(crate) fn best_peer(entries: &[PeerResults], variant: usize, column: usize) -> Option<f64> {
    let is_other =
        |e: &&PeerResults| !e.peer.is_ours() && e.variant == variant && !e.samples.is_empty();
    entries.iter().filter(is_other).map(|entry| entry.figure(column)).min_by(f64::total_cmp)
}

/// The ratio of two values; [`EMPTY_CELL`] if the second one is missing or not positive.
fn ratio(figure: f64, to: Option<f64>) -> String {
    to.filter(|to| *to > 0.0).map_or(EMPTY_CELL.to_owned(), |to| format!("{:.2}", figure / to))
}

pub(crate) fn cores_busy(busy: &CoreUsage) -> String {
    format!("{:.0} % / {:.0} %", 100.0 * busy.proxy_cores, 100.0 * busy.load_cores)
}

impl PeerResults {
    /// The median of one column; 0 without a run.
    pub(crate) fn figure(&self, column: usize) -> f64 {
        median(self.samples.iter().map(|sample| sample.figures[column].2))
    }

    /// The name of its line in the table.
    pub(crate) fn name(&self) -> String {
        let parts = [&*self.peer.name, &*self.label];
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(", ")
    }

    /// The range of the cost over its runs.
    pub(crate) fn spread(&self, digits: usize) -> String {
        let [low, high] = self.cost_range();
        format!("{low:.digits$}–{high:.digits$}")
    }

    /// The lowest and the highest cost of its runs.
    pub(crate) fn cost_range(&self) -> [f64; 2] {
        extremes(self.samples.iter().map(|sample| sample.figures[0].2))
    }

    fn busy(&self) -> Option<CoreUsage> {
        let all: Vec<CoreUsage> = self.samples.iter().filter_map(|sample| sample.busy).collect();
        let middle = |of: fn(&CoreUsage) -> f64| median(all.iter().map(of));
        Some(CoreUsage {
            proxy_share: middle(|b| b.proxy_share),
            proxy_cores: middle(|b| b.proxy_cores),
            load_cores: middle(|b| b.load_cores),
            shared: all.first()?.shared,
        })
    }

    /// The errors of all its runs.
    pub(crate) fn errors(&self) -> u64 {
        self.samples.iter().map(|sample| sample.errors).sum()
    }

    /// Whether the core of origin and load generator was saturated and the proxy's was not.
    pub(crate) fn is_load_bound(&self) -> bool {
        self.busy().is_some_and(|busy| {
            !busy.shared && busy.load_cores >= SATURATED_CORE && busy.proxy_cores < SATURATED_CORE
        })
    }

    /// A remark if other processes used a core that the proxy should have had to itself.
    pub(crate) fn noise(&self) -> Option<String> {
        noise(&self.busy().filter(|busy| !busy.shared)?, MAX_NOISE)
    }

    /// What a reader must know before quoting the results.
    fn remarks(&self) -> String {
        let mut remarks: Vec<String> =
            self.error.iter().map(|message| format!("FAILED: {message}")).collect();
        let errors = self.errors();
        remarks.extend((errors > 0).then(|| format!("{errors} ERRORS")));
        let limit = "origin or load generator is the limit";
        remarks.extend(self.is_load_bound().then(|| limit.to_owned()));
        remarks.extend(self.noise());
        // Text from other programs may have line breaks, which a cell must not have.
        remarks.join("; ").split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "/")
    }
}

/// A remark if other processes used the proxy's core, which makes every figure worse.
pub(crate) fn noise(busy: &CoreUsage, allowed: f64) -> Option<String> {
    let others = busy.proxy_cores - busy.proxy_share;
    (others > allowed).then(|| format!("{:.0} % of its core went to others", others * 100.0))
}

/// The system calls per request of each peer that was traced.
pub(crate) fn call_lists(entries: &[PeerResults]) -> Vec<String> {
    let list = |entry: &PeerResults| {
        let name = entry.name();
        let calls = entry.calls.as_ref()?;
        Some(format!("{name}: {:.2} system calls per request: {}", calls.total(), calls.list()))
    };
    entries.iter().filter_map(list).collect()
}

/// The table as text: the first and last columns aligned left, numbers right.
pub(crate) fn text(table: &Table) -> String {
    let mut text = comfy_table::Table::new();
    text.load_style(presets::NOTHING).add_rows(table);
    let last = text.column_count() - 1;
    for (number, column) in text.column_iter_mut().enumerate() {
        column.set_padding((0, 2));
        column.set_cell_alignment(if [0, last].contains(&number) { Left } else { Right });
    }
    text.trim_fmt()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::peers::tests::peer;

    const BUSY: CoreUsage =
        CoreUsage { proxy_share: 0.97, proxy_cores: 0.99, load_cores: 0.7, shared: false };

    /// A peer with runs of these costs.
    pub(crate) fn entry(name: &'static str, variant: usize, costs: &[f64]) -> PeerResults {
        let stats = |cost: &f64| vec![("cost", 2, *cost), ("rate", 0, 1000.0)];
        let sample = |cost| Sample { figures: stats(cost), busy: Some(BUSY), errors: 0 };
        let peer = peer(name);
        let samples = costs.iter().map(sample).collect();
        PeerResults {
            peer,
            variant,
            label: ["", "medium", "large"][variant].to_owned(),
            samples,
            error: None,
            calls: None,
        }
    }

    fn column(table: &Table, head: &str) -> Vec<String> {
        let at = table[0].iter().position(|cell| cell == head).unwrap();
        table[1..].iter().map(|line| line[at].clone()).collect()
    }

    #[test]
    fn ratios_are_to_the_best_peer_and_not_to_ourselves() {
        let stats =
            [("evenkeel", &[8.0, 9.0, 7.0][..]), ("haproxy", &[20.0]), ("nginx", &[10.0, 12.0])];
        let entries = stats.map(|(name, costs)| entry(name, 0, costs));
        let table = of(&entries);
        assert_eq!(
            table[0],
            ["proxy", "cost", "spread", "× best peer", "rate", "cores busy", "remarks"]
        );
        assert_eq!(column(&table, "× best peer"), ["0.73", "1.82", "1.00"]);
        assert_eq!(table[1][1..3], ["8.00", "7.00–9.00"]);
        assert_eq!(column(&of(&entries[..1]), "× best peer"), ["–"]);
        assert_eq!(ratio(1.0, Some(-0.1)), "–");
    }

    #[test]
    fn sizes_are_compared_with_the_same_size_and_with_the_smallest() {
        let stats =
            [("evenkeel", 0, 8.0), ("nginx", 0, 10.0), ("evenkeel", 2, 9.0), ("nginx", 2, 30.0)];
        let table = of(&stats.map(|(name, variant, cost)| entry(name, variant, &[cost])));
        assert_eq!(column(&table, "× best peer"), ["0.80", "1.00", "0.30", "1.00"]);
        assert_eq!(column(&table, "× its smallest"), ["1.00", "1.00", "1.12", "3.00"]);
        assert_eq!(column(&table, "proxy")[2], "evenkeel, large");
    }

    #[test]
    fn remarks_name_the_limit_the_noise_and_what_failed() {
        let limit =
            CoreUsage { proxy_share: 0.6, proxy_cores: 0.6, load_cores: 1.0, shared: false };
        for (busy, errors, remarks) in [
            (BUSY, 0, ""),
            (BUSY, 3, "3 ERRORS"),
            (CoreUsage { proxy_share: 0.5, ..BUSY }, 0, "49 % of its core went to others"),
            (limit, 0, "origin or load generator is the limit"),
            (CoreUsage { shared: true, ..limit }, 0, ""),
        ] {
            let mut entry = entry("nginx", 0, &[1.0]);
            (entry.samples[0].busy, entry.samples[0].errors) = (Some(busy), errors);
            assert_eq!(entry.remarks(), remarks);
        }
        let failed =
            PeerResults { error: Some("it ended:\n  a|b".to_owned()), ..entry("nginx", 0, &[]) };
        let traced =
            PeerResults { calls: Some(SyscallCounts::default()), ..entry("haproxy", 0, &[1.0]) };
        let table = of(&[traced, failed]);
        assert_eq!(table[2][1..], ["–", "–", "–", "–", "–", "–", "FAILED: it ended: a/b"]);
        assert_eq!(column(&table, "calls/request"), ["0.00", "–"]);
        assert_eq!(
            text(
                &[["a", "µs", "z"], ["b", "100", "r"]]
                    .map(|line| line.map(str::to_owned).to_vec())
                    .to_vec()
            ),
            { "a   µs  z\nb  100  r" }
        );
    }
}
