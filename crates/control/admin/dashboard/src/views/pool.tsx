// One pool: its traffic and its targets, which can be changed here.
import { useMemo, useRef, useState } from "preact/hooks";
import { wake } from "../actions";
import { segment } from "../api";
import { useParameter } from "../address";
import { count, latency, percent, short } from "../format";
import { usePolled } from "../polling";
import { Charts } from "../parts/charts";
import { ChangeButton, Confirm } from "../parts/confirm";
import { RunningDeployment } from "../parts/deployment";
import { FilterField } from "../parts/filter";
import { Reason, StateMark } from "../parts/reason";
import { canSave, Save } from "../parts/save";
import { type Column, Table, useOrder } from "../parts/table";
import { availability, sleepWord, targetTitle } from "../status";
import { add } from "../target-actions";
import type { Change, Overview, Target, TargetOrigin } from "../types";
import { SlowRequests } from "./slow";
import { TargetDialog, useOrigin } from "./target";

interface Props {
  name: string;
  overview: Overview;
  events: Change[];
}

export function PoolPage({ name, overview, events }: Props) {
  const pool = overview.pools.find((known) => known.name === name);
  const [opened, setOpened] = useState<Target>();
  const [isAdding, setAdding] = useState(false);
  const [isWaking, setWaking] = useState(false);
  const [wanted, setWanted] = useParameter("filter");
  const origin = useOrigin(name, "").data;
  const own = useMemo(() => events.filter((event) => event.pool === name), [events, name]);
  const targets = useTargets(pool ? name : null, wanted.trim());
  if (!pool) return <p class="nothing">There is no pool {name}. <a href="#/">Back to the overview</a></p>;
  const target = targets.rows?.find((known) => known.id === opened?.id) ?? opened;
  const done = () => {
    setOpened(undefined);
    setAdding(false);
    setWaking(false);
    targets.refresh();
  };
  const facts = [pool.algorithm, pool.check ? `checked by ${pool.check}` : "not checked", pool.discovery?.source, pool.deployed && "targets from a deployment"];
  return (
    <>
      <header class="title">
        <div>
          <h1>{name}</h1>
          <p>{sleepWord(pool) ?? `${availability(pool)} targets up`} · {facts.filter(Boolean).join(" · ")}</p>
        </div>
        {pool.sleep && !["awake", "starting"].includes(pool.sleep) && <ChangeButton onClick={() => setWaking(true)}>Wake</ChangeButton>}
        {origin && origin.store !== "source" && <ChangeButton class="main" onClick={() => setAdding(true)}>Add a target</ChangeButton>}
      </header>
      {pool.paused && (
        <p class="problem">This pool is paused, and holds {count(pool.waiting, "request")}. To continue: <code>evenkeel pool resume {name}</code></p>
      )}
      {pool.draining && <p class="problem">This pool is drained, so its targets get no new work. To end that: <code>evenkeel pool enable {name}</code></p>}
      {pool.maintenance && <p class="problem">This pool is in maintenance. To end that: <code>evenkeel maintenance off {name}</code></p>}
      <RunningDeployment pool={pool} />
      {pool.discovery?.fault && <p class="problem">{pool.discovery.fault}</p>}
      <Charts of={`pool=${segment(name)}`} events={own} uptime={overview.status.uptime_s} />
      <section class="card" aria-labelledby="targets">
        <header>
          <h2 id="targets">Targets</h2>
          {(pool.targets > 10 || wanted) && <FilterField of="targets" hint="name, address, state or reason" value={wanted} onInput={setWanted} />}
        </header>
        <Table label="All targets" rows={targets.rows ?? []} part={targets} columns={columns(setOpened)} id={({ id }) => id}
          nothing={targets.rows ? (wanted ? "Nothing matches the filter." : "No targets.") : "Loading …"} />
      </section>
      <SlowRequests pool={name} />
      {target && <TargetDialog target={target} overview={overview} onClose={done} />}
      {isWaking && <Confirm action={wake(name)} onClose={done} />}
      {isAdding && origin && <AddDialog pool={name} ofPool={origin} overview={overview} onClose={done} />}
    </>
  );
}

/** Two blocks are requested, so that the rows in view are always among them. */
const BLOCK = 50;

/** What the API calls the order of each column with stats. It begins with the largest. */
const SORT_KEYS: Record<string, string> = {
  "Weight": "weight", "Requests/s": "requests", "Failed": "errors", "Median": "p50", "p99": "p99", "In progress": "in-flight",
};

/** The targets around those in view. The last ones stay until others have arrived. */
function useTargets(pool: string | null, search: string) {
  const [offset, setOffset] = useState(0);
  const [order] = useOrder();
  const sortKey = order && SORT_KEYS[order.name];
  const sort = sortKey ?? (order?.name === "Target" ? "name" : "state");
  const reverse = order !== undefined && order.isDown !== Boolean(sortKey);
  const query = `search=${encodeURIComponent(search)}&sort=${sort}&reverse=${reverse}&offset=${offset}&limit=${2 * BLOCK}`;
  const { data, total, refresh } = usePolled<Target[]>(pool && `pools/${segment(pool)}/targets?${query}`);
  const last = useRef({ rows: data, offset, total });
  if (data) last.current = { rows: data, offset, total };
  const onView = (first: number) => setOffset(first - (first % BLOCK));
  return { ...last.current, onView, refresh };
}

function columns(open: (target: Target) => void): Column<Target>[] {
  return [
    {
      name: "Target",
      key: targetTitle,
      cell: (target) => (
        <div class="who">
          <span><b>{targetTitle(target)}</b>{target.name && <small> {target.address}</small>}</span>
          <span class="brief"><StateMark {...target} /></span>
          {target.fault ? <small>{target.fault}</small> : target.reason ? <Reason name={target.reason} /> : null}
        </div>
      ),
    },
    { name: "State", key: ({ state }) => state, cell: (target) => <StateMark {...target} />, isExtra: true },
    { name: "Weight", key: ({ weight }) => weight, cell: ({ weight }) => weight, isNumber: true, isExtra: true },
    { name: "Requests/s", key: ({ recent }) => recent.requests, cell: ({ recent }) => short(recent.requests), isNumber: true },
    {
      name: "Failed",
      key: ({ recent }) => recent.errors,
      cell: ({ recent }) => <span class={recent.errors ? "bad" : ""}>{percent(recent.errors, recent.requests || recent.errors)}</span>,
      isNumber: true,
      isExtra: true,
    },
    { name: "Median", key: ({ recent }) => recent.p50_us, cell: ({ recent }) => latency(recent.p50_us), isNumber: true, isExtra: true },
    { name: "p99", key: ({ recent }) => recent.p99_us, cell: ({ recent }) => latency(recent.p99_us), isNumber: true, isExtra: true },
    { name: "In progress", key: ({ in_flight }) => in_flight, cell: ({ in_flight }) => short(in_flight), isNumber: true, isExtra: true },
    {
      name: "Change",
      cell: (target) => <ChangeButton aria-label={`Change ${target.address}`} onClick={() => open(target)}>Change</ChangeButton>,
    },
  ];
}

function AddDialog({ pool, ofPool, overview, onClose }: { pool: string; ofPool: TargetOrigin; overview: Overview; onClose: () => void }) {
  const [address, setAddress] = useState("");
  const [name, setName] = useState("");
  const [weight, setWeight] = useState(1);
  const [wantsSave, setSave] = useState(false);
  const origin = useOrigin(pool, address).data ?? ofPool;
  const offersSave = canSave(origin, true, overview.status);
  const save = offersSave && wantsSave;
  return (
    <Confirm action={add({ pool, address, name, weight }, save, origin, overview)} onClose={onClose}>
      <label>Address
        <input required autofocus placeholder="10.0.0.7:8080" value={address} onInput={(event) => setAddress(event.currentTarget.value)} />
      </label>
      <label>Name (optional)
        <input maxLength={64} value={name} onInput={(event) => setName(event.currentTarget.value)} />
      </label>
      <label>Weight
        <input type="number" min="0" max="1000" required value={weight} onInput={(event) => setWeight(event.currentTarget.valueAsNumber || 0)} />
      </label>
      {offersSave && <Save value={save} set={setSave} />}
    </Confirm>
  );
}
