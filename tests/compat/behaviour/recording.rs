//! A golden file with the results of cases.
//!
//! After its header come the distinct results, one per line, and an empty line. Each further line has the
//! ID of a case, and the numbers of its results. A case without numbers was invalid.

use std::collections::{BTreeMap, BTreeSet};
use std::{env, fmt, fs};

const HEADER: &str = "behaviour, version 1\n";

/// What the binary under test has done in one case.
pub(super) struct Run {
    /// The text that describes and identifies the case.
    pub(super) input: String,
    /// Empty if the configuration is invalid.
    pub(super) steps: Vec<Step>,
    /// The response to the reload, with the hints or problems that `check` prints too.
    pub(super) diagnostics: String,
}

/// A request or a command, and its result in one line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) name: String,
    pub(super) result: String,
}

/// Compares the results with the file of this name. With `UPDATE_GOLDEN=1`, it prints the differences, and
/// writes the file.
pub(super) fn assert_golden(name: &str, runs: &[Run]) {
    let path = format!("{}/compat/behaviour/{name}.txt", env!("CARGO_MANIFEST_DIR"));
    let golden = Recording::parse(&fs::read_to_string(&path).unwrap());
    let differences = Vec::from_iter(runs.iter().filter_map(|run| golden.difference(run)));
    let report = format!("{} cases differ:\n\n{}", differences.len(), differences.join("\n\n"));

    if env::var_os("UPDATE_GOLDEN").is_some() {
        println!("{report}");
        fs::write(path, Recording::of(runs).to_string()).unwrap();
    } else {
        assert!(differences.is_empty(), "{report}");
    }
}

struct Recording(BTreeMap<String, Vec<String>>);

impl Recording {
    fn parse(text: &str) -> Self {
        let (distinct, cases) = text.strip_prefix(HEADER).unwrap().split_once("\n\n").unwrap();
        let distinct: Vec<_> = distinct.lines().collect();

        let cases = cases.lines().map(|line| {
            let mut words = line.split(' ');
            let id = words.next().unwrap().to_owned();
            (
                id,
                words.map(|number| distinct[number.parse::<usize>().unwrap()].to_owned()).collect(),
            )
        });
        Self(cases.collect())
    }

    fn of(runs: &[Run]) -> Self {
        let results = |run: &Run| run.steps.iter().map(|step| step.result.clone()).collect();
        Self(runs.iter().map(|run| (id(run), results(run))).collect())
    }

    /// The input of a case with its changed results, if it has any.
    fn difference(&self, run: &Run) -> Option<String> {
        let Run { input, steps, diagnostics } = run;
        let Some(results) = self.0.get(&id(run)) else {
            return Some(format!("{input}\n> it is new"));
        };
        if results.len() != steps.len() {
            let (before, now) = (results.len(), steps.len());
            return Some(format!(
                "{input}\n> it had {before} results, and has {now}: {diagnostics}"
            ));
        }

        let changed = results.iter().zip(steps).filter(|(old, step)| **old != step.result);
        let line = |(old, step): (_, &Step)| format!("> {}: {old}  =>  {}", step.name, step.result);
        let lines = Vec::from_iter(changed.map(line));
        (!lines.is_empty()).then(|| format!("{input}\n{}", lines.join("\n")))
    }
}

impl fmt::Display for Recording {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let distinct: BTreeSet<_> = self.0.values().flatten().map(String::as_str).collect();
        let distinct = Vec::from_iter(distinct);
        writeln!(f, "{HEADER}{}\n", distinct.join("\n"))?;

        for (id, results) in &self.0 {
            f.write_str(id)?;
            for result in results {
                write!(f, " {}", distinct.binary_search(&result.as_str()).unwrap())?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

fn id(run: &Run) -> String {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, run.input.as_bytes());
    data_encoding::HEXLOWER.encode(&digest.as_ref()[..6])
}
