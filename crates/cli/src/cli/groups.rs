//! Lists the commands in `evenkeel --help` by task. clap can list them only under one heading.

use std::fmt::Write as _;

use crate::table::TableStyle;

/// The headings, and the commands below each.
pub(super) const GROUPS: &[(&str, &[&str])] = &[
    ("Serve", &["run", "http", "tcp", "udp", "files"]),
    ("Try it out", &["demo", "origin"]),
    ("Prepare a configuration", &["check", "explain", "replay", "import", "password", "doctor"]),
    (
        "Inspect a running balancer",
        &["status", "health", "top", "tail", "history", "log", "notify"],
    ),
    (
        "Change a running balancer",
        &[
            "deploy",
            "plan",
            "reload",
            "confirm",
            "rollback",
            "target",
            "pool",
            "maintenance",
            "ban",
            "cache",
            "route",
            "certificate",
            "connection",
            "upgrade",
        ],
    ),
    ("Tunnels, clusters and failover", &["agent", "forward", "node", "fleet", "vrrp"]),
    ("Help", &["completions", "man", "help"]),
];

/// clap adds this command itself, when it parses.
const HELP_ABOUT: &str = "Print this message, or the help of a command";
/// The width of the help without a terminal, and its greatest width with one.
const MAX_WIDTH: u16 = 100;

/// Replaces the top command's list of subcommands in its help.
pub(super) fn with_grouped_help(command: clap::Command) -> clap::Command {
    let heading = *command.get_styles().get_header();
    let literal = *command.get_styles().get_literal();
    let stdout = TableStyle::of_stdout();
    let width = if stdout.is_terminal { stdout.width.min(MAX_WIDTH) } else { MAX_WIDTH };
    let page = TableStyle { width, ..stdout };
    let names = GROUPS.iter().flat_map(|(_, names)| names.iter());
    let column = names.map(|name| name.len()).max().unwrap_or(0);
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in GROUPS {
        let _ = writeln!(template, "\n{heading}{title}:{heading:#}");
        for name in *names {
            let about = command.find_subcommand(name).and_then(clap::Command::get_about);
            let about = about.map_or_else(|| HELP_ABOUT.to_owned(), ToString::to_string);
            let entry = page.hanging(&format!("  {name:column$}  {about}"), column + 4);
            template += &entry.replacen(name, &format!("{literal}{name}{literal:#}"), 1);
        }
    }
    let _ = write!(template, "\n{heading}Options:{heading:#}\n{{options}}{{after-help}}");
    command.help_template(template)
}
