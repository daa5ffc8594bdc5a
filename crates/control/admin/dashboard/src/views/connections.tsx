// Who is connected now.
import { useState } from "preact/hooks";
import { close } from "../actions";
import { bytes, short, span } from "../format";
import { usePolled } from "../polling";
import { ChangeButton, Confirm } from "../parts/confirm";
import { useFilter } from "../parts/filter";
import { type Column, Table } from "../parts/table";
import type { Connection } from "../types";
import { withoutPort } from "./tail";

/** A connection keeps no paths, but its next requests can be watched. */
function LiveLink({ client }: { client: string }) {
  if (client === "unix") return <>{client}</>;
  return <a href={`#/tail?${new URLSearchParams({ client: withoutPort(client) })}`} title="Watch its requests">{client}</a>;
}

export function ConnectionsPage() {
  const { data, total, error, refresh } = usePolled<Connection[]>("connections?limit=10000", 2000);
  const [chosen, setChosen] = useState<Connection>();
  const filter = useFilter("connections", "client, listener, pool or target", data ?? [], ({ client, listener, pool, target }) => [client, listener, pool, target]);
  const columns: Column<Connection>[] = [
    { name: "Client", key: ({ client }) => client, cell: ({ client, fetch, pool }) => (
      <div class="who"><b><LiveLink client={client} />{fetch && ` (${fetch})`}</b><small class="brief">{pool}</small></div>
    ) },
    { name: "Listener", key: ({ listener }) => listener, cell: ({ listener }) => listener, isExtra: true },
    { name: "Site or pool", key: ({ pool }) => pool ?? "", cell: ({ pool, target }) => <div class="who"><span>{pool ?? "–"}</span><small>{target}</small></div>, isExtra: true },
    { name: "Open for", key: ({ age_s }) => age_s, cell: ({ age_s }) => span(age_s), isNumber: true, isExtra: true },
    { name: "Requests", key: ({ requests }) => requests, cell: ({ requests }) => short(requests), isNumber: true, isExtra: true },
    { name: "Received", key: ({ bytes_in }) => bytes_in, cell: ({ bytes_in }) => bytes(bytes_in), isNumber: true, isExtra: true },
    { name: "Sent", key: ({ bytes_out }) => bytes_out, cell: ({ bytes_out }) => bytes(bytes_out), isNumber: true, isExtra: true },
    { name: "Close", cell: (one) => <ChangeButton aria-label={`Close ${one.client}`} onClick={() => setChosen(one)}>Close</ChangeButton> },
  ];
  const done = () => {
    setChosen(undefined);
    refresh();
  };
  return (
    <>
      <header class="title">
        <div><h1>Connections</h1><p>{data ? `${total.toLocaleString("en")} open${total > data.length ? "; these are the oldest" : ""}` : ""}</p></div>
        {filter.field}
      </header>
      <section class="card">
        <Table label="All connections" rows={filter.shown} columns={columns} id={({ id }) => id}
          nothing={data ? filter.noMatch ?? "No client is connected." : error?.message ?? "Loading …"} />
      </section>
      {chosen && <Confirm action={close(chosen)} onClose={done} />}
    </>
  );
}
