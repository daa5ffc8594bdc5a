//! Replaces the generated part of `docs/performance.md` with the results of one invocation.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use minijinja::context;
use minijinja::value::{Serde, Value};
use serde::Serialize;

use crate::environment::output;
use crate::machine;
use crate::options::Options;
use crate::peers::Peer;
use crate::report::command_line::command;
use crate::report::summary::{self, RowResults, Summary};
use crate::template::render;

/// The page, relative to the root of the workspace.
pub(crate) const PATH: &str = "docs/performance.md";
const BEGIN_MARKER: &str = "<!-- bench:results -->";
const END_MARKER: &str = "<!-- /bench:results -->";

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
    pub(crate) fn open(root: &Path, peers: &[Peer], options: &Options) -> Result<Self> {
        let path = root.join(PATH);
        replace(&fs::read_to_string(&path).context(PATH)?, "")?;
        let ours = peers.iter().find(|peer| peer.name == "evenkeel");
        let ours = ours.or_else(|| peers.iter().find(|peer| peer.is_ours()));
        let ours = ours.context("--write needs Evenkeel among the peers")?.clone();
        let mut commit = commit(root).unwrap_or_else(|_| "unknown".to_owned());
        if options.extra.iter().any(|(name, _)| *name == ours.name) {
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
            let table = format!(
                "{}\n\n{}",
                table.trim(),
                render("page/run.md", &context! { run => run.clone() })?
            );
            fs::write(&guide, replace(&fs::read_to_string(&guide)?, &table)?)?;
            fs::write(
                guide.with_file_name("balancing.svg"),
                render("page/balancing.svg", &values)?,
            )?;
            // That row takes long, so it can be measured alone.
            if results.len() == 1 {
                return Ok(());
            }
        }
        let Summary { peers, lines } = summary::of(results, &self.ours);
        let table = render("page/results.md", &context! { peers, lines })?;
        let generated =
            format!("{}\n\n{}", table.trim(), render("page/run.md", &context! { run })?);
        let page = replace(&fs::read_to_string(&self.path).context(PATH)?, &generated)?;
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
fn replace(page: &str, generated: &str) -> Result<String> {
    let missing = |marker| format!("{PATH} lacks the marker {marker}");
    let (before, rest) = page.split_once(BEGIN_MARKER).with_context(|| missing(BEGIN_MARKER))?;
    let (_, after) = rest.split_once(END_MARKER).with_context(|| missing(END_MARKER))?;
    Ok(format!("{before}{BEGIN_MARKER}\n\n{}\n\n{END_MARKER}{after}", generated.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::tests::peer;
    use crate::report::command_line::command;
    use crate::report::summary::tests::results;
    use crate::report::table::tests::entry;
    use crate::template::workspace_root;
    use clap::Parser;
    use evenkeel_testkit::{TempDir, need};

    /// A workspace with nothing but a page.
    fn workspace(page: &str) -> TempDir {
        let root = TempDir::new();
        fs::create_dir(root.path().join("docs")).unwrap();
        fs::write(root.path().join(PATH), page).unwrap();
        root
    }

    fn open(root: &Path, peers: &[Peer], line: &str) -> Result<Page> {
        Page::open(root, peers, &Options::parse_from(line.split(' ')))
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
    fn the_page_has_one_generated_part_and_no_goals() {
        let page = fs::read_to_string(workspace_root().join(PATH)).unwrap();
        let markers: Vec<&str> = page.lines().filter(|line| line.contains("bench:")).collect();
        assert_eq!(markers, [BEGIN_MARKER, END_MARKER]);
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
