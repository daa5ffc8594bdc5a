// The nodes of the cluster, this node's links to them, and the latest changes.
import { useState } from "preact/hooks";
import { type Action, drainOrEnable } from "../actions";
import { bytes, count, latency, span } from "../format";
import { usePolled } from "../polling";
import { ChangeButton, Confirm } from "../parts/confirm";
import { Events } from "../parts/events";
import { useFilter } from "../parts/filter";
import { Placement } from "../parts/placement";
import { Reason } from "../parts/reason";
import { type Column, Table } from "../parts/table";
import { nodeTone } from "../status";
import type { Change, ClusterNode, NodeLink } from "../types";

/** The last figure of a node that is gone says nothing about the present. */
const load = ({ state }: ClusterNode, percent: number): string => (state === "unreachable" || state === "left" ? "–" : `${percent} %`);

const NODE_COLUMNS: Column<ClusterNode>[] = [
  { name: "Node", key: ({ name }) => name, cell: (node) => <div class="who"><b>{node.name}</b><small>{node.own ? "this one" : node.address}</small></div> },
  {
    name: "State",
    key: ({ state }) => state,
    cell: ({ state, reason }) => <div class="who"><span class={`state ${nodeTone(state)}`}>{state}</span><Reason name={reason} /></div>,
  },
  { name: "For", cell: ({ state_age_s }) => span(state_age_s), isExtra: true },
  { name: "Zone", key: ({ zone }) => zone ?? "", cell: ({ zone }) => zone ?? "–", isExtra: true },
  { name: "Version", cell: ({ version }) => version, isExtra: true },
  { name: "Round trip", key: (node) => node.round_trip_us ?? 0, cell: (node) => latency(node.round_trip_us ?? 0), isNumber: true, isExtra: true },
  { name: "CPU", key: ({ cpu_percent }) => cpu_percent, cell: (node) => load(node, node.cpu_percent), isNumber: true, isExtra: true },
  { name: "Memory", key: (node) => node.memory_percent, cell: (node) => load(node, node.memory_percent), isNumber: true, isExtra: true },
  { name: "Share", cell: ({ share }) => share ?? "–", isNumber: true, isExtra: true },
  { name: "Tunnels", key: ({ tunnels }) => tunnels, cell: ({ tunnels }) => tunnels, isNumber: true },
];

const LINK_COLUMNS: Column<NodeLink>[] = [
  { name: "To node", key: ({ node }) => node, cell: ({ node }) => <b>{node}</b> },
  { name: "Worker", cell: ({ worker }) => worker, isNumber: true, isExtra: true },
  { name: "Open for", key: ({ age_s }) => age_s, cell: ({ age_s }) => span(age_s), isNumber: true, isExtra: true },
  { name: "Streams", key: ({ streams }) => streams, cell: ({ streams }) => streams, isNumber: true },
  { name: "Bytes", key: (link) => link.bytes, cell: (link) => bytes(link.bytes), isNumber: true },
];

export function ClusterPage({ events }: { events: Change[] }) {
  const nodes = usePolled<ClusterNode[]>("nodes").data;
  const links = usePolled<NodeLink[]>("links", 2000).data ?? [];
  const [action, setAction] = useState<Action>();
  const filter = useFilter("nodes", "name, state or zone", nodes ?? [], ({ name, state, zone, address }) => [name, state, zone, address]);
  if (!nodes?.length) {
    const text = nodes ? "This process is not part of a cluster. A [cluster] table in the configuration starts one." : "Loading …";
    return <header class="title"><div><h1>Cluster</h1><p>{text}</p></div></header>;
  }
  const hasOthers = nodes.some(({ own, state }) => !own && state === "active");
  const own = nodes.filter((node) => node.own).map((node) => drainOrEnable(node, hasOthers))[0];
  const active = nodes.filter(({ state }) => state === "active").length;
  return (
    <>
      <header class="title">
        <div><h1>Cluster</h1><p>{active} of {count(nodes.length, "node")} active</p></div>
        {own && <ChangeButton onClick={() => setAction(own)}>{own.label} this node</ChangeButton>}
      </header>
      <Placement />
      <section class="card">
        <header><h2>Nodes</h2>{filter.field}</header>
        <Table label="All nodes" rows={filter.shown} columns={NODE_COLUMNS} id={({ name }) => name} nothing={filter.noMatch ?? ""} />
        {nodes.length > 1 && <p class="more">To drain another node, open its own dashboard.</p>}
      </section>
      <div class="pair">
        <section class="card">
          <h2>Links from this node</h2>
          <Table label="All links" parameter="links" rows={links} columns={LINK_COLUMNS} id={({ node, worker }) => `${node} ${worker}`}
            nothing="None. A link opens when a request needs an agent of another node." />
        </section>
        <section class="card">
          <h2>Node changes and moves</h2>
          <Events events={events.filter(({ kind }) => kind === "node" || kind === "move")} max={12} />
        </section>
      </div>
      {action && <Confirm action={action} onClose={() => setAction(undefined)} />}
    </>
  );
}
