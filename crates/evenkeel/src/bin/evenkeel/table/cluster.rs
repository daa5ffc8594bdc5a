//! Nodes, agents, endpoints and links.

use evenkeel_admin_api::{Agent, Endpoint, Link, Node, NodeState};
use evenkeel_telemetry::humanize::{age, bytes, latency};

use super::{BAD, PLAIN, TableStyle, WARNING, number, or_dash, render, summarize_names, text};

pub(crate) fn nodes(nodes: &[Node], table_style: TableStyle) -> String {
    let columns = [
        text("NODE"),
        text("STATE"),
        text("REASON"),
        number("FOR"),
        number("TUNNELS"),
        number("SHARE"),
        number("HEADROOM").drop_order(7),
        number("CPU").drop_order(8),
        number("MEM").drop_order(5),
        number("NET").drop_order(3),
        number("RTT").drop_order(4),
        text("ADDRESS").drop_order(2),
        text("ZONE").drop_order(1),
        text("VERSION").drop_order(6),
    ];
    let row = |node: &Node| {
        let is_gone = matches!(node.state, NodeState::Unreachable | NodeState::Left);
        let percent = |value: u8| or_dash((!is_gone).then(|| format!("{value}%")).as_deref());
        let cells = [
            node.name.clone(),
            node.state.to_string(),
            or_dash(node.reason.as_deref()),
            age(node.state_age_s),
            node.tunnels.to_string(),
            or_dash(node.share.map(|share| share.to_string()).as_deref()),
            percent(node.headroom_percent),
            percent(node.cpu_percent),
            percent(node.memory_percent),
            percent(node.network_percent),
            or_dash(node.round_trip_us.map(|time| latency(time, 1)).as_deref()),
            node.address.clone(),
            or_dash(node.zone.as_deref()),
            node.version.clone(),
        ];
        match node.state {
            NodeState::Active => (PLAIN, cells),
            NodeState::Overloaded | NodeState::Failing | NodeState::Unreachable => (BAD, cells),
            NodeState::Joining | NodeState::Draining | NodeState::Left => (WARNING, cells),
        }
    };
    render(table_style, columns, nodes.iter().map(row))
}

pub(crate) fn agents(agents: &[Agent], table_style: TableStyle) -> String {
    let columns = [
        text("AGENT"),
        text("ENDPOINT"),
        text("DRAINED"),
        text("NODES").wrapping(),
        number("HERE"),
        number("STREAMS").drop_order(3).kept_when_piped(),
        number("AGE").drop_order(2).kept_when_piped(),
        text("FROM").drop_order(1).kept_when_piped(),
        text("NAME").drop_order(4).kept_when_piped(),
    ];
    let row = |agent: &Agent| {
        [
            agent.id.clone(),
            agent.endpoint.clone(),
            if agent.drained { "yes" } else { "no" }.to_owned(),
            summarize_names(&agent.nodes),
            agent.tunnels.to_string(),
            agent.streams.to_string(),
            or_dash(agent.age_s.map(age).as_deref()),
            or_dash(agent.client.as_deref()),
            or_dash(agent.name.as_deref()),
        ]
    };
    render(
        table_style,
        columns,
        agents.iter().map(|agent| (if agent.drained { WARNING } else { PLAIN }, row(agent))),
    )
}

pub(crate) fn endpoints(endpoints: &[Endpoint], table_style: TableStyle) -> String {
    let columns = [text("ENDPOINT"), number("AGENTS"), number("HERE"), text("NODES").wrapping()];
    let row = |one: &Endpoint| {
        (
            PLAIN,
            [
                one.name.clone(),
                one.agents.to_string(),
                one.local_agents.to_string(),
                summarize_names(&one.nodes),
            ],
        )
    };
    render(table_style, columns, endpoints.iter().map(row))
}

pub(crate) fn links(links: &[Link], table_style: TableStyle) -> String {
    let columns = [
        text("NODE"),
        number("WORKER"),
        number("AGE"),
        number("STREAMS"),
        number("BYTES"),
        number("RTT"),
    ];
    let row = |link: &Link| {
        let round_trip = or_dash(link.round_trip_us.map(|time| latency(time, 1)).as_deref());
        (
            PLAIN,
            [
                link.node.clone(),
                link.worker.to_string(),
                age(link.age_s),
                link.streams.to_string(),
                bytes(link.bytes),
                round_trip,
            ],
        )
    };
    render(table_style, columns, links.iter().map(row))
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
