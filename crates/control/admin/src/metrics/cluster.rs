//! Tunnels and the cluster. Agents are targets, and have the metrics of those.

use std::sync::atomic::Ordering::Relaxed;

use evenkeel_admin_api::NodeState;
use evenkeel_state::Registry;
use evenkeel_telemetry::metrics::{MetricSink, MetricType};

use super::totals::latency;

/// The maximum number of endpoints with their own label value.
const MAX_ENDPOINT_LABELS: usize = 1000;

pub(super) fn collect(sink: &mut dyn MetricSink, registry: &Registry) {
    uplinks(sink, registry);
    let is_node = registry.nodes().directory().is_some();
    if is_node
        || registry.snapshot().config.listeners.iter().any(|listener| listener.tunnel().is_some())
    {
        tunnels(sink, registry);
    }
    if is_node {
        nodes(sink, registry);
        cluster_counters(sink, registry);
    }
}

fn uplinks(sink: &mut dyn MetricSink, registry: &Registry) {
    let snapshot = registry.snapshot();
    let agents = snapshot.config.listeners.iter().filter(|listener| listener.agent.is_some());
    for (at, view) in
        agents.filter_map(|listener| snapshot.listeners.get(&listener.name)).enumerate()
    {
        if at == 0 {
            sink.family(
                "evenkeel_agent_tunnels",
                MetricType::Gauge,
                "Tunnels that this process has open as an agent.",
            );
        }
        sink.sample(&[("listener", view.config.name.as_str())], view.live.uplinks.load(Relaxed));
    }
}

fn tunnels(sink: &mut dyn MetricSink, registry: &Registry) {
    let tunnels = registry.tunnels().list();
    let leaving = tunnels.iter().filter(|tunnel| tunnel.is_leaving.load(Relaxed)).count();
    sink.family(
        "evenkeel_tunnels",
        MetricType::Gauge,
        "Tunnels that agents have open to this process.",
    );
    sink.sample(&[("state", "serving")], tunnels.len() - leaving);
    sink.sample(&[("state", "leaving")], leaving);
    streams(sink, registry);
    sink.single(
        "evenkeel_tunnel_bytes_total",
        MetricType::Counter,
        "Bytes transferred through the tunnels of agents, in both directions.",
        registry.tunnels().bytes.load(Relaxed),
    );
    sink.family(
        "evenkeel_agents",
        MetricType::Gauge,
        "Agents on all nodes; endpoints beyond the first 1000 are summed under *.",
    );
    let endpoints = crate::views::cluster::endpoints(registry);
    let (named, rest) = endpoints.split_at(endpoints.len().min(MAX_ENDPOINT_LABELS));
    named.iter().for_each(|one| sink.sample(&[("endpoint", &one.name)], one.agents));
    if !rest.is_empty() {
        sink.sample(&[("endpoint", "*")], rest.iter().map(|one| one.agents).sum::<u32>());
    }
}

fn streams(sink: &mut dyn MetricSink, registry: &Registry) {
    let mut near = 0_u64;
    let mut far = 0_u64;
    for tunnel in registry.tunnels().list().iter() {
        let all = tunnel.streams.load(Relaxed);
        // The two are not read at the same moment.
        let handed_over = tunnel.cross_worker_streams.load(Relaxed).min(all);
        near += u64::from(all - handed_over);
        far += u64::from(handed_over);
    }
    let linked: u64 =
        registry.tunnels().links().iter().map(|link| u64::from(link.streams.load(Relaxed))).sum();
    let help = "Streams to agents, by path: a tunnel of the same worker, a tunnel of another worker, or another node.";
    sink.family("evenkeel_tunnel_streams", MetricType::Gauge, help);
    for (way, count) in [("near", near), ("far", far), ("link", linked)] {
        sink.sample(&[("way", way)], count);
    }
}

fn nodes(sink: &mut dyn MetricSink, registry: &Registry) {
    let mut nodes = crate::views::cluster::nodes(registry);
    // During an upgrade, two processes have the same name.
    nodes.dedup_by(|a, b| a.name == b.name);
    sink.family(
        "evenkeel_node_state",
        MetricType::Gauge,
        "1 for the current state of a node, as seen by this node.",
    );
    for node in &nodes {
        for state in NodeState::WORDS {
            sink.sample(&[("node", &node.name), ("state", state)], node.state.as_str() == *state);
        }
    }
    sink.family(
        "evenkeel_node_silence_seconds",
        MetricType::Gauge,
        "Time since a node was last heard from.",
    );
    for node in &nodes {
        sink.sample(&[("node", &node.name)], node.silence_ms as f64 / 1000.0);
    }
}

fn cluster_counters(sink: &mut dyn MetricSink, registry: &Registry) {
    let tunnels = registry.tunnels();
    sink.family(
        "evenkeel_link_ends_total",
        MetricType::Counter,
        "Links from other nodes that were closed or lost, by reason.",
    );
    for (end, count) in tunnels.link_ends() {
        sink.sample(&[("end", end)], count);
    }
    sink.family(
        "evenkeel_moves_total",
        MetricType::Counter,
        "Attempts to move a tunnel to another node, by outcome.",
    );
    for (end, count) in registry.nodes().moves() {
        sink.sample(&[("end", end)], count);
    }
    sink.family(
        "evenkeel_resumes_total",
        MetricType::Counter,
        "Streams that lost their path to an agent, by whether they were resumed on another path.",
    );
    sink.sample(&[("end", "resumed")], tunnels.resumed.load(Relaxed));
    sink.sample(&[("end", "tunnel-lost")], tunnels.lost.load(Relaxed));
    for (end, count) in tunnels.violations() {
        sink.sample(&[("end", end)], count);
    }
    let help = "Time that resumed streams spent finding a new path.";
    sink.family("evenkeel_resume_gap_seconds", MetricType::Histogram, help);
    latency(sink, &[], &tunnels.gaps());
    let help =
        "Bytes buffered until agents acknowledge them, so that they can be resent on another path.";
    sink.single("evenkeel_replay_bytes", MetricType::Gauge, help, tunnels.replay_bytes());
    sink.family(
        "evenkeel_grants_total",
        MetricType::Counter,
        "Requests from other nodes to move a tunnel to this node, by result.",
    );
    for (response, count) in ["refused", "granted"].into_iter().zip(&registry.nodes().grants) {
        sink.sample(&[("answer", response)], count.load(Relaxed));
    }
    sink.single(
        "evenkeel_cluster_refused_total",
        MetricType::Counter,
        "Connections to the cluster port that failed authentication.",
        registry.nodes().unauthenticated_connections.load(Relaxed),
    );
    sink.single(
        "evenkeel_gossip_refused_total",
        MetricType::Counter,
        "Gossip messages that violated the protocol or exceeded a limit.",
        registry.nodes().rejected_gossip.load(Relaxed),
    );
    sink.single(
        "evenkeel_gossip_restarts_total",
        MetricType::Counter,
        "Restarts of the gossip protocol.",
        registry.nodes().gossip_restarts.load(Relaxed),
    );
}
