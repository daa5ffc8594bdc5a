//! `docs/reference/commands.md`: the `--help` of every subcommand.

use std::fmt::Write as _;
use std::process::{Command, Stdio};

use evenkeel_tests::binary;
use evenkeel_tests::common::manual::{GeneratedPage, table_row};

const PAGE: GeneratedPage =
    GeneratedPage { file: "commands.md", title: "Command reference", source: "--help" };

const INTRODUCTION: &str = "\
This page has the `--help` of every command. The global options are listed once, under
[`evenkeel`](#evenkeel), and work with every subcommand. Commands that inspect or change a running
balancer use the [admin API](api.md). See also the [exit codes](exit-codes.md).
";

/// A command, such as `evenkeel target drain`, and its help text.
struct Help {
    command: String,
    text: String,
}

/// The help of the subcommand with this path, followed by that of all its descendants.
fn collect_help(path: &[&str]) -> Vec<Help> {
    // Without a terminal and `COLUMNS`, the text has a fixed width.
    let mut command = Command::new(binary());
    command.args(path).arg("--help").env_clear().stdin(Stdio::null());
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    let mut all =
        vec![Help { command: [&["evenkeel"], path].concat().join(" "), text: text.clone() }];
    for name in subcommands(&text) {
        all.extend(collect_help(&[path, &[name]].concat()));
    }
    all
}

/// The subcommands that a help text lists: from the section after its usage to the one with `help`.
fn subcommands(help: &str) -> Vec<&str> {
    let after_usage = help.split("\n\n").skip_while(|section| !section.starts_with("Usage:"));
    let sections: Vec<&str> = after_usage.skip(1).collect();
    let last = sections.iter().position(|section| section.contains("\n  help  "));
    let lists = sections.into_iter().take(last.map_or(0, |last| last + 1));
    let entries = lists.flat_map(str::lines).filter_map(|line| line.strip_prefix("  "));
    // The continuation lines of a description are indented further.
    let names = entries.filter_map(|entry| entry.split(' ').next());
    names.filter(|name| !["", "help"].contains(name)).collect()
}

/// The lines of a help text, without the section of global options unless it is the top command's.
fn own_lines(help: &Help) -> Vec<&str> {
    let mut is_repeated = false;
    let mut lines: Vec<&str> = help.text.lines().map(str::trim_end).collect();
    lines.retain(|line| {
        if line.starts_with(|c: char| c != ' ') {
            is_repeated = *line == "Global options:" && help.command != "evenkeel";
        }
        !is_repeated
    });

    // The top command shows `--help` for all.
    let option = lines.iter().position(|line| line.starts_with("  -h, --help"));
    if help.command != "evenkeel"
        && let Some(start) = option
    {
        let count = if lines[start].ends_with("--help") { 2 } else { 1 };
        lines.drain(start..start + count);
        if lines[start - 1] == "Options:" && lines.get(start).is_none_or(|next| next.is_empty()) {
            lines.drain(start - 2..start);
        }
    }
    lines
}

#[test]
fn the_reference_has_the_help_of_every_command() {
    let all = collect_help(&[]);
    assert!(all.len() > 40, "only {} commands were found", all.len());
    assert!(all.iter().any(|help| help.command == "evenkeel target drain"));

    let mut page = format!("{INTRODUCTION}\n| Command | Purpose |\n|---|---|\n");
    for Help { command, text } in &all[1..] {
        let link = format!("[`{command}`](#{})", command.replace(' ', "-"));
        page += &table_row(&[&link, text.split("\n\n").next().unwrap()]);
    }
    for help in &all {
        let level = if help.command.split(' ').count() > 2 { "###" } else { "##" };
        let text = own_lines(help).join("\n");
        write!(page, "\n{level} `{}`\n\n```text\n{}\n```\n", help.command, text.trim_end())
            .unwrap();
    }
    PAGE.assert_current(&page);
}
