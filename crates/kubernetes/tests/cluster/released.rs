//! The flags, annotations and chart values of releases; see `tests/compat/README.md`.

use std::fs;
use std::process::Stdio;

use evenkeel_testkit::{command, need};

use crate::BINARY;
use crate::chart::render;

const RELEASES: [&str; 1] =
    [concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/compat/v0.3.0/kubernetes")];

/// They check the released chart's configuration, and an Ingress with each annotation.
#[test]
fn command_lines_and_exit_codes_are_kept() {
    for folder in RELEASES {
        let lines = fs::read_to_string(format!("{folder}/command-lines.txt")).unwrap();
        let failing = [("check-ingress -", 1), ("unknown", 2), ("check values.yaml", 78)];

        for (line, code) in lines.lines().map(|line| (line, 0)).chain(failing) {
            let mut command = command(BINARY);
            command.args(line.split(' ')).current_dir(folder).stdin(Stdio::null());
            command.env("EVENKEEL_ADMIN_TOKEN", "Zq3vL8xN2mK7pR4tY9wB5cD1fG6hJ0sA");

            let output = command.output().unwrap();
            assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
        }
    }
}

#[test]
fn chart_values_keep_their_defaults() {
    need!("helm");
    let render_without_random = |values: &str| {
        let mut objects = render(values).unwrap();
        objects.retain(|object| object["kind"] != "Secret");
        objects
    };

    let current = render_without_random("");
    for folder in RELEASES {
        let values = fs::read_to_string(format!("{folder}/values.yaml")).unwrap();
        assert_eq!(render_without_random(&values), current);
    }
}
