//! Replaces the generated parts of `docs/performance.md` with the results of one invocation.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use minijinja::context;
use minijinja::value::{Serde, Value};
use serde::Serialize;

use crate::environment::output;
use crate::machine;
use crate::peers::Peer;
use crate::report::command_line::command;
use crate::report::summary::{self, Figures, RowResults, Summary};
use crate::speed::SpeedLog;
use crate::template::render;

/// The page, relative to the root of the workspace.
pub(crate) const PATH: &str = "docs/performance.md";

/// A generated part of the page.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Section {
    Results,
    Tunnels,
}

impl Section {
    /// The lines before and after it.
    const fn markers(self) -> [&'static str; 2] {
        match self {
            Self::Results => ["<!-- bench:results -->", "<!-- /bench:results -->"],
            Self::Tunnels => ["<!-- bench:tunnels -->", "<!-- /bench:tunnels -->"],
        }
    }
}

/// The page that an invocation writes to.
#[derive(Debug)]
pub(crate) struct Page {
    path: PathBuf,
    /// The build of Evenkeel that the table is about.
    ours: Peer,
    run: RunInfo,
}

/// When, where and how the results were measured.
#[derive(Debug, Serialize)]
struct RunInfo {
    date: String,
    commit: String,
    hardware: String,
    kernel: String,
    versions: Vec<String>,
    command: String,
}

impl Page {
    /// Describes the run and checks the page, before any time is spent on measuring.
    ///
    /// # Errors
    /// If the page lacks its markers, or no peer is a build of Evenkeel.
    pub(crate) fn open(root: &Path, peers: &[Peer], given: &[(String, PathBuf)]) -> Result<Self> {
        let path = root.join(PATH);
        replace(&fs::read_to_string(&path).context(PATH)?, Section::Results, "")?;
        let ours = peers.iter().find(|peer| peer.name == "evenkeel");
        let ours = ours.or_else(|| peers.iter().find(|peer| peer.is_ours()));
        let ours = ours.context("--write needs Evenkeel among the peers")?.clone();
        let mut commit = commit(root).unwrap_or_else(|_| "unknown".to_owned());
        if given.iter().any(|(name, _)| *name == ours.name) {
            commit += "; the Evenkeel binary was given with `--peer` and may be of another commit";
        }
        let run = RunInfo {
            date: machine::today(),
            commit,
            hardware: machine::hardware()?,
            kernel: machine::kernel()?,
            versions: peers.iter().map(version).collect(),
            command: command(std::env::args().skip(1)),
        };
        Ok(Self { path, ours, run })
    }

    /// Replaces everything between the markers.
    ///
    /// # Errors
    /// If the page cannot be read or written, or lacks its markers.
    pub(crate) fn write(&self, results: &[RowResults]) -> Result<()> {
        let run = Value::from(Serde(&self.run));
        if let Some(values) = results.iter().find_map(super::balancing::values) {
            let guide = self.path.with_file_name("guides/algorithms.md");
            let table = render("page/balancing.md", &values)?;
            let table =
                format!("{}\n\n{}", table.trim(), render("page/run.md", &context! { run })?);
            fs::write(&guide, replace(&fs::read_to_string(&guide)?, Section::Results, &table)?)?;
            fs::write(
                guide.with_file_name("balancing.svg"),
                render("page/balancing.svg", &values)?,
            )?;
            // That row takes long, so it can be measured alone.
            if results.len() == 1 {
                return Ok(());
            }
        }
        let Summary { peers, lines } = summary::of(results, &self.ours, Figures::All);
        let table = render("page/results.md", &context! { peers, lines })?;
        self.write_section(Section::Results, &table)
    }

    /// Like [`write`](Self::write) for paired runs, of which only the ratios are published.
    ///
    /// # Errors
    /// If the page cannot be read or written, or lacks its markers.
    pub(crate) fn write_ratios(&self, results: &[RowResults], speed: &SpeedLog) -> Result<()> {
        let Summary { peers, lines } = summary::of(results, &self.ours, Figures::PairedRatios);
        let table =
            render("page/ratios.md", &context! { peers, lines, speed => speed.to_string() })?;
        self.write_section(Section::Results, &table)
    }

    /// Replaces a section with this table and the description of the run.
    ///
    /// # Errors
    /// If the page cannot be read or written, or lacks the section's markers.
    pub(crate) fn write_section(&self, section: Section, table: &str) -> Result<()> {
        let run = render("page/run.md", &context! { run => Value::from(Serde(&self.run)) })?;
        let generated = format!("{}\n\n{run}", table.trim());
        let page = replace(&fs::read_to_string(&self.path).context(PATH)?, section, &generated)?;
        fs::write(&self.path, page).context(PATH)
    }
}

/// The checked-out commit, and whether the tree is dirty. Changes to the page do not count.
fn commit(root: &Path) -> Result<String> {
    let git = |words: &[&str]| output(Command::new("git").args(words).current_dir(root));
    let hash = git(&["rev-parse", "--short=8", "HEAD"])?;
    let changes = git(&["status", "--porcelain", "--", ".", &format!(":!{PATH}")])?;
    Ok(format!("`{hash}` ({} tree)", if changes.is_empty() { "clean" } else { "dirty" }))
}

/// The version, preceded by the peer's name unless that is the name of the program.
fn version(peer: &Peer) -> String {
    if peer.name == peer.kind {
        return peer.version.clone();
    }
    format!("{}: {}", peer.name, peer.version)
}

/// The page with `generated` between its markers.
fn replace(page: &str, section: Section, generated: &str) -> Result<String> {
    let [begin, end] = section.markers();
    let missing = |marker| format!("{PATH} lacks the marker {marker}");
    let (before, rest) = page.split_once(begin).with_context(|| missing(begin))?;
    let (_, after) = rest.split_once(end).with_context(|| missing(end))?;
    Ok(format!("{before}{begin}\n\n{}\n\n{end}{after}", generated.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Options;
    use crate::peers::tests::peer;
    use crate::report::command_line::command;
    use crate::report::summary::tests::results;
    use crate::report::table::tests::entry;
    use crate::template::workspace_root;
    use clap::Parser;
    use evenkeel_testkit::{TempDir, need};

    const BEGIN_MARKER: &str = Section::Results.markers()[0];
    const END_MARKER: &str = Section::Results.markers()[1];

    /// A workspace with nothing but a page.
    fn workspace(page: &str) -> TempDir {
        let root = TempDir::new();
        fs::create_dir(root.path().join("docs")).unwrap();
        fs::write(root.path().join(PATH), page).unwrap();
        root
    }

    fn open(root: &Path, peers: &[Peer], line: &str) -> Result<Page> {
        Page::open(root, peers, &Options::parse_from(line.split(' ')).extra)
    }

    #[test]
    fn a_run_replaces_all_earlier_results_and_nothing_else() {
        let root = workspace(&format!("Before.\n{BEGIN_MARKER}\n{END_MARKER}\nAfter.\n"));
        let mut page = open(root.path(), &[peer("evenkeel")], "bench").unwrap();
        let words = ["http1", "--peer", "nginx-x=../nginx", "--peer=pen=/pen", "--runs", "5"];
        page.run = RunInfo {
            date: "D".to_owned(),
            commit: "C".to_owned(),
            hardware: "H".to_owned(),
            kernel: "K".to_owned(),
            versions: vec!["v1".to_owned(), "v2".to_owned()],
            command: command(words.map(str::to_owned).into_iter()),
        };
        page.write(&[results("tcp-relay", vec![entry("pen", 0, &[1.0])])]).unwrap();
        // These figures miss the row's goal, which the page does not mention.
        let costs = [("evenkeel", 12.0), ("haproxy", 16.0), ("nginx", 10.0)];
        let entries = costs.map(|(name, cost)| entry(name, 0, &[cost]));
        page.write(&[results("http1", entries.into())]).unwrap();
        let expected = "\
Before.
<!-- bench:results -->

**Lower is better in every line.** The column *Evenkeel* is the median of its runs, and *Range* is
its lowest and highest run. Each *÷* column is Evenkeel's median divided by that peer's.

| Workload | Measured | Evenkeel | Range | ÷ nginx | ÷ HAProxy | Notes |
|---|---|--:|--:|--:|--:|---|
| HTTP/1.1, keep-alive (`http1`) | CPU µs per request | 12.00 | 12.00–12.00 | 1.20 | 0.75 |  |

* **Date:** D
* **Commit:** C
* **Hardware:** H
* **Kernel:** K
* **Versions:** v1; v2

```sh
cargo xtask bench http1 --peer nginx-x=… --peer=pen=… --runs 5
```

<!-- /bench:results -->
After.
";
        assert_eq!(fs::read_to_string(root.path().join(PATH)).unwrap(), expected);
    }

    #[test]
    fn missing_markers_or_a_missing_evenkeel_are_errors_before_the_run() {
        for (page, kind, message) in [
            (END_MARKER.to_owned(), "evenkeel", BEGIN_MARKER),
            (BEGIN_MARKER.to_owned(), "evenkeel", END_MARKER),
            (format!("{END_MARKER}{BEGIN_MARKER}"), "evenkeel", END_MARKER),
            (format!("{BEGIN_MARKER}{END_MARKER}"), "nginx", "needs Evenkeel"),
        ] {
            let error = open(workspace(&page).path(), &[peer(kind)], "bench").unwrap_err();
            assert!(error.to_string().contains(message), "{error}");
        }
    }

    #[test]
    fn the_page_is_short_and_has_its_generated_parts_and_no_goals() {
        let page = fs::read_to_string(workspace_root().join(PATH)).unwrap();
        let markers: Vec<&str> = page.lines().filter(|line| line.contains("bench:")).collect();
        assert_eq!(markers, [Section::Results.markers(), Section::Tunnels.markers()].concat());
        let words = page.split_whitespace().filter(|word| *word != "|").count();
        assert!(words <= 2_500, "{words} words");
        assert!(!page.contains("MISSED") && !page.contains(".svg"));
    }

    #[test]
    fn a_binary_that_was_not_built_for_the_run_is_pointed_out() {
        let root = workspace(&format!("{BEGIN_MARKER}{END_MARKER}"));
        let mut old = peer("evenkeel");
        old.name = "evenkeel-old".to_owned();
        let peers = [old, peer("evenkeel")];
        let line = "bench --peer evenkeel-old=/old";
        let both = open(root.path(), &peers, line).unwrap();
        assert_eq!((&*both.ours.name, both.run.commit.contains("--peer")), ("evenkeel", false));
        assert_eq!(both.run.versions, ["evenkeel-old: v1", "v1"]);
        let old = open(root.path(), &peers[..1], line).unwrap();
        assert_eq!((&*old.ours.name, old.run.commit.contains("--peer")), ("evenkeel-old", true));
    }

    #[test]
    fn changes_outside_the_page_make_the_tree_dirty() {
        need!("git");
        let workspace = workspace("old");
        let root = workspace.path();
        let git = |line: &str| output(Command::new("git").args(line.split(' ')).current_dir(root));
        for line in ["init", "add .", "-c user.name=a -c user.email=a@example.com commit -m a"] {
            git(line).unwrap();
        }
        let hash = &git("rev-parse HEAD").unwrap()[..8];
        fs::write(root.join(PATH), "new").unwrap();
        assert_eq!(commit(root).unwrap(), format!("`{hash}` (clean tree)"));
        fs::write(root.join("other"), "new").unwrap();
        assert_eq!(commit(root).unwrap(), format!("`{hash}` (dirty tree)"));
    }
}
