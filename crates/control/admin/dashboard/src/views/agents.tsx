// The connected agents, which can be moved between nodes.
import { useState } from "preact/hooks";
import { move } from "../actions";
import { count, span } from "../format";
import { usePolled } from "../polling";
import { ChangeButton, Confirm } from "../parts/confirm";
import { useFilter } from "../parts/filter";
import { type Column, Table } from "../parts/table";
import type { Agent, ClusterNode } from "../types";

export function AgentsPage() {
  const { data: agents, error, refresh } = usePolled<Agent[]>("agents", 2000);
  const nodes = usePolled<ClusterNode[]>("nodes").data ?? [];
  const [chosen, setChosen] = useState<Agent>();
  const destinations = nodes.filter(({ own, state, agents_address }) => !own && state === "active" && agents_address);
  const filter = useFilter("agents", "name, endpoint, node or address", agents ?? [], (one) => [one.name, one.id, one.endpoint, one.nodes, one.client]);
  const columns: Column<Agent>[] = [
    {
      name: "Agent",
      key: ({ name, id }) => name ?? id,
      cell: ({ name, id, drained, nodes }) => (
        <div class="who">
          <span><b>{name ?? id}</b> {drained && <span class="state warn">drained here</span>}</span>
          {name && <small class="extra">{id}</small>}
          <small class="brief">{nodes.join(", ")}</small>
        </div>
      ),
    },
    { name: "Endpoint", key: ({ endpoint }) => endpoint, cell: ({ endpoint }) => endpoint },
    { name: "Nodes", key: (one) => one.nodes.join(), cell: (one) => one.nodes.join(", ") || "–", isExtra: true },
    { name: "From", key: ({ client }) => client ?? "", cell: ({ client }) => client ?? "–", isExtra: true },
    { name: "Connected for", key: ({ age_s }) => age_s ?? 0, cell: ({ age_s }) => (age_s === null ? "–" : span(age_s)), isNumber: true, isExtra: true },
    { name: "Streams here", key: ({ streams }) => streams, cell: ({ streams }) => streams, isNumber: true, isExtra: true },
    {
      name: "Move",
      cell: (one) => one.tunnels > 0 && destinations.length > 0 && <ChangeButton aria-label={`Move ${one.id}`} onClick={() => setChosen(one)}>Move</ChangeButton>,
    },
  ];
  return (
    <>
      <header class="title">
        <div><h1>Agents</h1>{agents && <p>{count(agents.length, "agent")}</p>}</div>
        {filter.field}
      </header>
      <section class="card">
        <Table label="All agents" rows={filter.shown} columns={columns} id={(one) => `${one.endpoint} ${one.id}`}
          nothing={agents ? filter.noMatch ?? "No agent is connected." : error?.message ?? "Loading …"} />
        {agents?.some(({ tunnels }) => tunnels === 0) && <p class="more">An agent can be moved only on the dashboard of a node that it is connected to.</p>}
      </section>
      {chosen && <MoveDialog agent={chosen} destinations={destinations} onClose={() => { setChosen(undefined); refresh(); }} />}
    </>
  );
}

function MoveDialog({ agent, destinations, onClose }: { agent: Agent; destinations: ClusterNode[]; onClose: () => void }) {
  const [chosen, setTo] = useState("");
  // The chosen node may fail while the dialog is open.
  const to = destinations.some(({ name }) => name === chosen) ? chosen : "";
  return (
    <Confirm action={move(agent, to)} onClose={onClose}>
      <label>Destination node
        <select value={to} onInput={(event) => setTo(event.currentTarget.value)}>
          <option value="">any with spare capacity</option>
          {destinations.map(({ name }) => <option key={name}>{name}</option>)}
        </select>
      </label>
    </Confirm>
  );
}
