//! The file with a release's results.
//!
//! After its header come the distinct results, one per line, and an empty line. Each further line has the
//! ID of a case, and the numbers of its results. A case without numbers was invalid.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::cases::Case;

const HEADER: &str = "behaviour, version 1\n";

#[derive(Default)]
pub(super) struct Recording(BTreeMap<String, Vec<String>>);

impl Recording {
    pub(super) fn parse(text: &str) -> Self {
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

    pub(super) fn insert(&mut self, case: &Case, results: Vec<String>) {
        self.0.insert(id(case), results);
    }

    pub(super) fn results(&self, case: &Case) -> &[String] {
        let found = self.0.get(&id(case));
        found.unwrap_or_else(|| {
            panic!("record the releases again for this new case:\n{}", case.config)
        })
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

fn id(case: &Case) -> String {
    let text = format!("{}{}", case.config, case.urls.join(" "));
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, text.as_bytes());
    data_encoding::HEXLOWER.encode(&digest.as_ref()[..6])
}
