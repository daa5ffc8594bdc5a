// Says that the client of a filtered report is banned, and where its rejections are.
import { duration } from "../../format";
import { usePolled } from "../../polling";
import type { Ban, Listener } from "../../types";
import { address, POLL_MS, reportQuery } from "./period";

interface Props {
  site: string;
  query: string;
  listeners: Listener[];
}

export function BannedClient({ site, query, listeners }: Props) {
  const parameters = new URLSearchParams(query);
  const network = parameters.get("client") ?? parameters.get("network");
  const bans = usePolled<Ban[]>(network && `bans?${new URLSearchParams({ network })}`, POLL_MS).data ?? [];
  const [longest] = bans.toSorted((a, b) => b.expires_in_s - a.expires_in_s);
  if (!longest) return null;

  // With TLS, a connection is closed before the handshake, so the history has no entry for it.
  const recording = listeners.filter(({ name, protocol, tls }) => protocol === "http" && !tls && name !== site);
  return (
    <p class="problem" role="note">
      <a href={`#/bans?${new URLSearchParams({ filter: longest.network })}`}>{longest.network} is banned</a>
      {longest.listener && ` on listener ${longest.listener}`} for another {duration(longest.expires_in_s)}. Its new connections are rejected before they name a site.
      {recording.map(({ name }) => <> <a href={address(name, reportQuery(query))}>Show those on listener {name}.</a></>)}
    </p>
  );
}
