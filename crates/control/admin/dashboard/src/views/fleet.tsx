// The nodes of the fleet, with their revisions and traffic.
import { useState } from "preact/hooks";
import { type Action, forget } from "../actions";
import { count, short } from "../format";
import { usePolled } from "../polling";
import { ChangeButton, Confirm } from "../parts/confirm";
import { useFilter } from "../parts/filter";
import { withCode } from "../parts/problems";
import { type Column, Table } from "../parts/table";
import { FLEET_TONES } from "../status";
import type { Fleet, FleetNode, FleetStatus, FleetTraffic } from "../types";

export function FleetPage({ status }: { status: FleetStatus }) {
  // Nodes report their traffic every three seconds, and each request reads from etcd.
  const { data: fleet, error, refresh } = usePolled<Fleet>("fleet", 2000);
  const [action, setAction] = useState<Action>();
  const filter = useFilter("nodes", "name, state or version", fleet?.nodes ?? [], ({ name, state, version }) => [name, state, version]);
  if (!fleet) return <header class="title"><div><h1>Fleet {status.name}</h1><p>{error?.message ?? "Loading …"}</p></div></header>;

  const { name, store_error, warnings } = fleet.status;
  const done = () => {
    setAction(undefined);
    refresh();
  };
  return (
    <>
      <header class="title"><div><h1>Fleet {name}</h1><p>{describe(fleet)}</p></div></header>
      {store_error && <p class="problem fleet-problem" role="alert">The store cannot be used: {store_error}</p>}
      {warnings.map((text) => <p key={text} class="problem fleet-problem">{withCode(text)}</p>)}
      {fleet.change && <p role="status">Node {fleet.change.node} is trying a change of the shared configuration.</p>}
      <section class="card">
        <header><h2>Nodes</h2>{filter.field}</header>
        <Table label="All nodes" rows={filter.shown} columns={columns(fleet, setAction)} id={(node) => node.name}
          nothing={filter.noMatch ?? "No node has reported yet."} />
        {fleet.nodes.filter((node) => node.rejection).map((node) => (
          <p key={node.name} class="problem fleet-problem">Node {node.name} rejects the configuration: {node.rejection}</p>
        ))}
        <p class="more">The traffic, targets and events in the other views are those of node {status.node}.</p>
      </section>
      {action && <Confirm action={action} onClose={done} />}
    </>
  );
}

function describe({ status, nodes }: Fleet): string {
  const revision = status.revision === 0 ? "No configuration yet" : `Revision ${status.revision}`;
  if (status.read_only) return `${revision} · the configuration comes from a URL, so this node knows only itself`;
  if (status.store_error) return `${revision} · only this node is known`;
  const current = nodes.filter(({ state }) => state === "current").length;
  return `${revision} · ${current} of ${count(nodes.length, "node")} current`;
}

function columns({ status, nodes, traffic }: Fleet, onChosen: (action: Action) => void): Column<FleetNode>[] {
  // The traffic of the only known node is not that of the fleet.
  const hasSum = !status.store_error && !status.read_only;
  const figure = (name: string, field: keyof FleetTraffic): Column<FleetNode> => ({
    name,
    key: (node) => node.traffic[field],
    // An unreachable node may still have traffic.
    cell: (node) => (node.state === "unreachable" ? "–" : short(node.traffic[field])),
    sum: hasSum ? short(traffic[field]) : undefined,
    isNumber: true,
    isExtra: field !== "requests",
  });
  const stateMark = ({ state }: FleetNode) => <span class={`state ${FLEET_TONES[state]}`}>{state}</span>;
  const change: Column<FleetNode> = {
    name: "Change",
    cell: (node) => node.state === "unreachable" && <ChangeButton aria-label={`Forget ${node.name}`} onClick={() => onChosen(forget(node))}>Forget</ChangeButton>,
  };

  return [
    {
      name: "Node",
      key: ({ name }) => name,
      cell: (node) => (
        <div class="who">
          <span><b>{node.name}</b>{node.name === status.node && <small> this one</small>}</span>
          <span class="brief">{stateMark(node)}</span>
        </div>
      ),
      sum: hasSum ? "All" : undefined,
    },
    { name: "State", key: ({ state }) => state, cell: stateMark, isExtra: true },
    { name: "Version", key: ({ version }) => version, cell: ({ version }) => version, isExtra: true },
    { name: "Revision", key: ({ revision }) => revision, cell: ({ revision }) => revision, isNumber: true, isExtra: true },
    figure("Requests/s", "requests"),
    figure("Errors/s", "errors"),
    figure("Connections", "connections"),
    ...(nodes.some(({ state }) => state === "unreachable") ? [change] : []),
  ];
}
