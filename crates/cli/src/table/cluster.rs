//! Nodes, agents, endpoints and links.

use evenkeel_admin_api::{Agent, Endpoint, Link, Node, NodeState};
use evenkeel_telemetry::humanize::{age, bytes, latency};

use super::{
    BAD, Columns, PLAIN, TableStyle, WARNING, number, or_dash, render, summarize_names, text,
};

pub(crate) fn nodes(nodes: &[Node], table_style: TableStyle) -> String {
    let columns: Columns<Node, _> = [
        (text("NODE"), |node| node.name.clone()),
        (text("STATE"), |node| node.state.to_string()),
        (text("REASON"), |node| or_dash(node.reason.as_deref())),
        (number("FOR"), |node| age(node.state_age_s)),
        (number("TUNNELS"), |node| node.tunnels.to_string()),
        (number("SHARE"), |node| or_dash(node.share)),
        (number("HEADROOM").drop_order(7), |node| percent(node, node.headroom_percent)),
        (number("CPU").drop_order(8), |node| percent(node, node.cpu_percent)),
        (number("MEM").drop_order(5), |node| percent(node, node.memory_percent)),
        (number("NET").drop_order(3), |node| percent(node, node.network_percent)),
        (number("RTT").drop_order(4), |node| round_trip(node.round_trip_us)),
        (text("ADDRESS").drop_order(2), |node| node.address.clone()),
        (text("ZONE").drop_order(1), |node| or_dash(node.zone.as_deref())),
        (text("VERSION").drop_order(6), |node| node.version.clone()),
    ];
    render(table_style, columns, nodes, |node| match node.state {
        NodeState::Active => PLAIN,
        NodeState::Overloaded | NodeState::Failing | NodeState::Unreachable => BAD,
        NodeState::Joining | NodeState::Draining | NodeState::Left => WARNING,
    })
}

/// A dash if the node is gone.
fn percent(node: &Node, value: u8) -> String {
    let is_gone = matches!(node.state, NodeState::Unreachable | NodeState::Left);
    or_dash((!is_gone).then(|| format!("{value}%")))
}

fn round_trip(us: Option<u64>) -> String {
    or_dash(us.map(|us| latency(us, 1)))
}

pub(crate) fn agents(agents: &[Agent], table_style: TableStyle) -> String {
    let columns: Columns<Agent, _> = [
        (text("AGENT"), |agent| agent.id.clone()),
        (text("ENDPOINT"), |agent| agent.endpoint.clone()),
        (text("DRAINED"), |agent| if agent.drained { "yes" } else { "no" }.to_owned()),
        (text("NODES").wrapping(), |agent| summarize_names(&agent.nodes)),
        (number("HERE"), |agent| agent.tunnels.to_string()),
        (number("STREAMS").drop_order(3).kept_when_piped(), |agent| agent.streams.to_string()),
        (number("AGE").drop_order(2).kept_when_piped(), |agent| or_dash(agent.age_s.map(age))),
        (text("FROM").drop_order(1).kept_when_piped(), |agent| or_dash(agent.client.as_deref())),
        (text("NAME").drop_order(4).kept_when_piped(), |agent| or_dash(agent.name.as_deref())),
        (text("TOKEN").drop_order(5).kept_when_piped(), |agent| {
            or_dash(agent.token_owner.as_deref())
        }),
    ];
    render(table_style, columns, agents, |agent| if agent.drained { WARNING } else { PLAIN })
}

pub(crate) fn endpoints(endpoints: &[Endpoint], table_style: TableStyle) -> String {
    let columns: Columns<Endpoint, _> = [
        (text("ENDPOINT"), |one| one.name.clone()),
        (number("AGENTS"), |one| one.agents.to_string()),
        (number("HERE"), |one| one.local_agents.to_string()),
        (text("NODES").wrapping(), |one| summarize_names(&one.nodes)),
    ];
    render(table_style, columns, endpoints, |_| PLAIN)
}

pub(crate) fn links(links: &[Link], table_style: TableStyle) -> String {
    let columns: Columns<Link, _> = [
        (text("NODE"), |link| link.node.clone()),
        (number("WORKER"), |link| link.worker.to_string()),
        (number("AGE"), |link| age(link.age_s)),
        (number("STREAMS"), |link| link.streams.to_string()),
        (number("BYTES"), |link| bytes(link.bytes)),
        (number("RTT"), |link| round_trip(link.round_trip_us)),
    ];
    render(table_style, columns, links, |_| PLAIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_round_trip_of_a_node_outlasts_its_zone_address_and_network() {
        let headings = |width| {
            let table = nodes(&[], TableStyle { width, is_colored: false, is_terminal: false });
            table
                .split_whitespace()
                .skip_while(|heading| *heading != "MEM")
                .collect::<Vec<_>>()
                .join(" ")
        };
        assert_eq!(
            [90, 80, 75].map(headings),
            ["MEM NET RTT ADDRESS VERSION", "MEM NET RTT VERSION", "MEM RTT VERSION"]
        );
    }
}
