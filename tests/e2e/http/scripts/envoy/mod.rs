//! Scripts have the effects that they have in Envoy.
//!
//! `steps.lua` has a step for each group of methods. Every step, and every pair of steps, runs on each
//! kind of request and response. An outcome is a set of facts: what the script, the target and the client
//! have seen. The files in `recorded` have the outcomes of Envoy 1.40.2, and `intended.txt` lists where
//! ours may differ. To record them again, set `EVENKEEL_ENVOY` to the path of Envoy.

mod messages;
mod proxy;

use std::collections::BTreeMap;
use std::fs;

use self::messages::{Facts, KINDS};
use self::proxy::{FOLDER, Proxy};

/// By the direction, the kind of message and the steps, such as `request grpc body respond`.
type Outcomes = BTreeMap<String, Facts>;

#[test]
fn each_method_behaves_as_in_envoy() {
    let mut proxy = Proxy::start();
    let steps = proxy.lines("/steps");
    let outcomes = run(&mut proxy, &steps);

    if proxy.is_envoy {
        write_outcomes("single.txt", &outcomes);
    }
    assert_same(&outcomes, &read_outcomes("single.txt"));
}

/// A pair is recorded only by how it differs from the sum of its steps.
#[test]
#[ignore = "takes long"]
fn pairs_of_methods_behave_as_in_envoy() {
    let mut proxy = Proxy::start();
    let steps = proxy.lines("/steps");
    let mut pairs = Vec::new();
    for first in &steps {
        pairs.extend(steps.iter().map(|second| format!("{first} {second}")));
    }
    let outcomes = run(&mut proxy, &pairs);

    if proxy.is_envoy {
        let single = run(&mut proxy, &steps);
        let mut deviations = outcomes.clone();
        deviations.retain(|case, facts| {
            *facts = &*facts ^ &sum_of_steps(case, &single);
            !facts.is_empty()
        });
        return write_outcomes("pairs.txt", &deviations);
    }

    let single = read_outcomes("single.txt");
    let mut expected = read_outcomes("pairs.txt");
    for case in outcomes.keys() {
        let facts = expected.entry(case.clone()).or_default();
        *facts = &*facts ^ &sum_of_steps(case, &single);
    }
    assert_same(&outcomes, &expected);
}

#[test]
fn numbers_behave_as_in_luajit() {
    let mut proxy = Proxy::start();
    let lines = proxy.lines("/numbers");
    let path = format!("{FOLDER}/recorded/numbers.txt");
    if proxy.is_envoy {
        fs::write(&path, lines.join("\n") + "\n").unwrap();
    }

    let recorded = fs::read_to_string(path).unwrap();
    let wrong: Vec<_> =
        lines.iter().zip(recorded.lines()).filter(|(own, other)| own != other).collect();
    assert!(wrong.is_empty() && lines.len() == recorded.lines().count(), "{wrong:#?}");
}

fn run(proxy: &mut Proxy, sequences: &[String]) -> Outcomes {
    let mut outcomes = Outcomes::new();
    for direction in ["request", "response"] {
        for kind in KINDS {
            for steps in sequences {
                let case = format!("{direction} {kind} {steps}");
                let mut facts = proxy.clients.exchange(kind, &case);
                facts.extend(proxy.lines("/notes"));
                outcomes.insert(case, facts);
            }
        }
    }
    outcomes
}

/// The outcome of a pair whose steps do not affect each other.
fn sum_of_steps(case: &str, single: &Outcomes) -> Facts {
    let [direction, kind, first, second] = case.split(' ').collect::<Vec<_>>()[..] else {
        panic!()
    };
    let [plain, first, second] =
        ["nothing", first, second].map(|step| &single[&format!("{direction} {kind} {step}")]);

    let ends_script =
        first.iter().any(|fact| fact.ends_with(": error") || fact.ends_with(": ends"));
    if ends_script {
        return first.clone();
    }
    plain ^ &(&(plain ^ first) | &(plain ^ second))
}

fn assert_same(outcomes: &Outcomes, expected: &Outcomes) {
    assert!(outcomes.keys().eq(expected.keys()), "the steps have changed, so record them again");
    let intended = fs::read_to_string(format!("{FOLDER}/intended.txt")).unwrap();
    let rules: Vec<_> =
        intended.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect();

    let mut wrong = Vec::new();
    for (case, facts) in outcomes {
        let mut differing = facts ^ &expected[case];
        differing.retain(|fact| !rules.iter().any(|rule| allows(rule, case, fact)));

        if !differing.is_empty() {
            wrong.push(format!(
                "{case}: {:?}, but Envoy has {:?}",
                &differing & facts,
                &differing - facts
            ));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// `intended.txt` explains the syntax of a rule.
fn allows(rule: &str, case: &str, fact: &str) -> bool {
    let (patterns, prefixes) = rule.split_once(" => ").unwrap();
    let words = case.split(' ').chain(["nothing"]);

    let is_for_case = patterns
        .split(' ')
        .zip(words)
        .all(|(pattern, word)| pattern == "*" || pattern.split(',').any(|one| one == word));
    is_for_case && prefixes.split(", ").any(|prefix| prefix == "*" || fact.starts_with(prefix))
}

fn read_outcomes(file: &str) -> Outcomes {
    let mut outcomes = Outcomes::new();
    for line in fs::read_to_string(format!("{FOLDER}/recorded/{file}")).unwrap().lines() {
        let (case, facts) = line.split_once(" => ").unwrap();
        outcomes.insert(case.to_owned(), facts.split(" | ").map(str::to_owned).collect());
    }
    outcomes
}

fn write_outcomes(file: &str, outcomes: &Outcomes) {
    let mut lines = Vec::new();
    for (case, facts) in outcomes {
        lines.push(format!("{case} => {}\n", Vec::from_iter(facts.clone()).join(" | ")));
    }
    fs::write(format!("{FOLDER}/recorded/{file}"), lines.concat()).unwrap();
}
