// Who is connected now.
import { useState } from "preact/hooks";
import { close } from "../actions";
import { bytes, short, span } from "../format";
import { usePolled } from "../polling";
import { ChangeButton, Confirm } from "../parts/confirm";
import { useFilter } from "../parts/filter";
import { type Column, Table } from "../parts/table";
import type { Connection } from "../types";

export function ConnectionsPage() {
  const { data, total, error, refresh } = usePolled<Connection[]>("connections?limit=10000", 2000);
  const [chosen, setChosen] = useState<Connection>();
  const filter = useFilter("connections", "client, listener or target", data ?? [], ({ client, listener, target }) => [client, listener, target]);
  const columns: Column<Connection>[] = [
    { name: "Client", key: ({ client }) => client, cell: ({ client, fetch, target }) => (
      <div class="who"><b>{fetch ? `${client} (${fetch})` : client}</b><small class="brief">{target}</small></div>
    ) },
    { name: "Listener", key: ({ listener }) => listener, cell: ({ listener }) => listener, isExtra: true },
    { name: "Target", key: ({ target }) => target ?? "", cell: ({ target }) => target ?? "–", isExtra: true },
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
