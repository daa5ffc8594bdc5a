// The nodes of a cluster, each with the agents that have a tunnel to it.
import { count } from "../format";
import { usePolled } from "../polling";
import { nodeTone } from "../status";
import type { Agent, ClusterNode } from "../types";

/** Beyond this, names are no longer readable, and their list is too large to poll. */
const MAX_TUNNELS = 200;

/** Empty outside a cluster. */
export function Placement() {
  const nodes = usePolled<ClusterNode[]>("nodes", 2000).data ?? [];
  const tunnels = nodes.reduce((sum, node) => sum + node.tunnels, 0);
  if (tunnels === 0) return null;
  return (
    <section class="card" aria-labelledby="placement">
      <h2 id="placement">Agents on their nodes</h2>
      {tunnels <= MAX_TUNNELS
        ? <Nodes nodes={nodes} />
        : <p class="nothing">{count(tunnels, "tunnel")} are too many to draw. Filter the <a href="#/agents">list of agents</a> by node.</p>}
    </section>
  );
}

function Nodes({ nodes }: { nodes: ClusterNode[] }) {
  const title = ({ name, id }: Agent) => name ?? id;
  const agents = [...usePolled<Agent[]>("agents").data ?? []].sort((a, b) => title(a).localeCompare(title(b), undefined, { numeric: true }));
  return (
    <div class="placement">
      {nodes.map(({ name, state, tunnels }) => {
        const own = agents.filter((agent) => agent.nodes.includes(name));
        return (
          <div key={name}>
            <p><b>{name}</b> <span class={`state ${nodeTone(state)}`}>{state}</span> <small>{count(tunnels, "tunnel")}</small></p>
            <ul aria-label={`Agents on ${name}`}>
              {own.map((agent) => (
                <li key={`${agent.endpoint} ${agent.id}`} title={`${agent.id} serves ${agent.endpoint} on ${agent.nodes.join(", ")}`}>{title(agent)}</li>
              ))}
            </ul>
          </div>
        );
      })}
    </div>
  );
}
