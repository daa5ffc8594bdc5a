// Who is banned, and until when.
import { useState } from "preact/hooks";
import { liftBan } from "../actions";
import { count, duration } from "../format";
import { usePolled } from "../polling";
import { BanDialog } from "../parts/ban";
import { ChangeButton, Confirm } from "../parts/confirm";
import { useFilter } from "../parts/filter";
import { type Column, WrappingTable } from "../parts/table";
import type { Ban, Status } from "../types";

export function BansPage({ status }: { status: Status }) {
  const { data, error, refresh } = usePolled<Ban[]>("bans", 5000);
  const [lifted, setLifted] = useState<Ban>();
  const [isAdding, setAdding] = useState(false);
  const filter = useFilter("bans", "address or cause", data ?? [], ({ network, listener, reason }) => [network, listener, reason]);

  const cause = ({ reason, listener }: Ban) => `${reason ? `Automatic: ${reason}` : "An operator"}${listener ? `, on ${listener}` : ""}`;
  const columns: Column<Ban>[] = [
    { name: "Address", key: ({ network }) => network, cell: (one) => <div class="who"><b>{one.network}</b><small>{cause(one)}</small></div> },
    { name: "Age", key: ({ age_s }) => age_s, cell: ({ age_s }) => duration(age_s), isNumber: true, isExtra: true },
    { name: "Ends in", key: ({ expires_in_s }) => expires_in_s, cell: ({ expires_in_s }) => duration(expires_in_s), isNumber: true },
    { name: "Lift", cell: (one) => <ChangeButton aria-label={`Lift the ban of ${one.network}`} onClick={() => setLifted(one)}>Lift</ChangeButton> },
  ];
  const close = () => {
    setLifted(undefined);
    setAdding(false);
    refresh();
  };
  return (
    <>
      <header class="title">
        <div><h1>Bans</h1>{data && data.length > 0 && <p>{count(data.length, "ban")}</p>}</div>
        <div class="tools">
          {data && data.length > 0 && filter.field}
          <ChangeButton class="main" onClick={() => setAdding(true)}>Add a ban</ChangeButton>
        </div>
      </header>
      {!status.stores_bans && <p>A restart ends all bans, because <code>store_bans</code> is off.</p>}
      {status.stores_bans && status.storage_error && <p class="problem">Bans will not outlast a restart: {status.storage_error}.</p>}
      <section class="card bans">
        <WrappingTable label="All bans" rows={filter.shown} columns={columns} id={({ network, listener, shared }) => `${network} ${listener} ${shared}`}
          nothing={data ? filter.noMatch ?? "Nobody is banned." : error?.message ?? "Loading …"} />
      </section>
      {lifted && <Confirm action={liftBan(lifted)} onClose={close} />}
      {isAdding && <BanDialog bans={data ?? []} onClose={close} />}
    </>
  );
}
