//! The nodes of a fleet.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use evenkeel_admin_api::{Fleet, FleetNode, FleetNodeState};

use super::{BAD, Columns, PLAIN, TableStyle, WARNING, number, render, text};
use crate::output::sanitize;

/// A heading, a row for each node and for their sum, and why nodes differ.
pub(crate) fn page(fleet: &Fleet, table_style: TableStyle) -> String {
    let status = &fleet.status;
    let mut page = format!("Fleet {}, revision {}:\n", sanitize(&status.name), status.revision);

    let sum = FleetNode {
        name: "all".to_owned(),
        version: String::new(),
        state: FleetNodeState::Current,
        revision: 0,
        rejection: None,
        traffic: fleet.traffic,
        busy: Vec::new(),
        problems: Vec::new(),
    };
    let rows: Vec<_> = fleet.nodes.iter().map(|node| (node, false)).chain([(&sum, true)]).collect();

    let columns: Columns<(&FleetNode, bool), _> = [
        (text("NODE"), |(node, _)| node.name.clone()),
        (text("STATE"), |(node, is_sum)| unless(*is_sum, &node.state)),
        (number("REVISION"), |(node, is_sum)| unless(*is_sum, &node.revision)),
        (text("VERSION").drop_order(2), |(node, _)| node.version.clone()),
        (number("REQ/S"), |(node, _)| node.traffic.requests.to_string()),
        (number("ERR/S"), |(node, _)| node.traffic.errors.to_string()),
        (number("CONNS").drop_order(1), |(node, _)| node.traffic.connections.to_string()),
    ];
    page += &render(table_style, columns, &rows, |(node, _)| match node.state {
        FleetNodeState::Current => PLAIN,
        FleetNodeState::Behind => WARNING,
        FleetNodeState::Rejected | FleetNodeState::Unreachable => BAD,
    });

    let mut lines = Vec::new();
    for FleetNode { name, rejection, .. } in &fleet.nodes {
        lines
            .extend(rejection.iter().map(|why| format!("{name} rejects the configuration: {why}")));
    }
    if let Some(why) = status.rejection.as_ref().filter(|_| status.read_only && lines.is_empty()) {
        lines.push(format!("the latest text at the URL is not in use: {why}"));
    }
    if status.revision == 0 && !status.read_only && status.store_error.is_none() {
        lines.push("the nodes wait for the first `evenkeel fleet apply FILE`".to_owned());
    }
    lines.extend(fleet.change.iter().map(|change| format!("{} is trying a change", change.node)));
    match &status.store_error {
        Some(error) if status.read_only => lines.push(format!("the URL cannot be read: {error}")),
        Some(error) => lines.push(format!("only this node is known: {error}")),
        None if status.read_only => lines.push("with `url`, a node knows only itself".to_owned()),
        None => {}
    }

    for line in lines {
        let _ = writeln!(page, "{}", sanitize(&line));
    }
    page + &problems(&fleet.nodes)
}

/// Each problem once, with the nodes that have it; the worst first.
fn problems(nodes: &[FleetNode]) -> String {
    let mut groups = BTreeMap::<_, Vec<&str>>::new();
    for node in nodes {
        for problem in &node.problems {
            groups
                .entry((problem.severity, &problem.message, &problem.fix))
                .or_default()
                .push(&node.name);
        }
    }
    if groups.is_empty() {
        return String::new();
    }

    let mut text = "\nProblems by node:\n".to_owned();
    for ((severity, message, fix), names) in groups {
        let line = format!("{severity} on {}: {message}", names.join(", "));
        let _ = writeln!(text, "{}", sanitize(&line));
        if let Some(fix) = fix {
            let _ = writeln!(text, "  {}", sanitize(fix));
        }
    }
    text
}

fn unless(is_sum: bool, value: &dyn ToString) -> String {
    if is_sum { String::new() } else { value.to_string() }
}
