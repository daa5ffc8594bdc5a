// A deployment that has not switched yet, as the API describes it.
import { segment } from "../api";
import { usePolled } from "../polling";
import type { Deployment, Pool } from "../types";

export function RunningDeployment({ pool }: { pool: Pool }) {
  const { data } = usePolled<Deployment>(pool.staged > 0 ? `pools/${segment(pool.name)}/deployment` : null);
  if (!data) return null;

  const kind = data.state === "canary" ? "Canary" : `Deployment (${data.state})`;
  return <p class="deployment"><b>{kind} of {data.targets.join(", ")} in {pool.name}:</b> {data.message}.</p>;
}
