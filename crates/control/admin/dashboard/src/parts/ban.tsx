// The dialog that bans an address or a network.
import { useContext, useState } from "preact/hooks";
import { ban } from "../actions";
import { duration } from "../format";
import { CurrentStatus } from "../status";
import type { Ban } from "../types";
import { Confirm } from "./confirm";

const DURATIONS: [string, number][] = [["An hour", 1], ["A day", 24], ["A week", 7 * 24], ["A year", 365 * 24]];
/** A shorter prefix covers a large provider or more. */
const MIN_PREFIX = { v4: 16, v6: 32 };

/** The ban that another one of this network would replace. */
export function banOf(network: string, bans: Ban[]): Ban | undefined {
  const listed = network.toLowerCase().replace(/^([\d.]+)\/32$|\/128$/, "$1");
  return bans.find((one) => one.network === listed && one.listener === null && one.shared);
}

function warningFor(network: string, hours: number, bans: Ban[]): string | undefined {
  const prefix = Number(/\/(\d+)$/.exec(network)?.[1] ?? Infinity);
  if (prefix === 0) return `This bans every client that uses ${network.includes(":") ? "IPv6" : "IPv4"}.`;
  if (prefix < MIN_PREFIX[network.includes(":") ? "v6" : "v4"]) return "This is a very large network, which may have many of your visitors.";

  const left = banOf(network, bans)?.expires_in_s ?? 0;
  return left > hours * 3600 ? `${network} is already banned for another ${duration(left)}. This shortens that ban.` : undefined;
}

/** `bans` are those in force. */
export function BanDialog({ proposed = "", bans, onClose }: { proposed?: string; bans: Ban[]; onClose: () => void }) {
  const status = useContext(CurrentStatus)!;
  const [typed, setTyped] = useState(proposed);
  const [hours, setHours] = useState(24);
  const network = typed.trim();
  return (
    <Confirm action={{ ...ban(network, hours, status), warning: warningFor(network, hours, bans) }} onClose={onClose}>
      <div class="fields">
        <label>
          Address or network
          <input required value={typed} placeholder="192.0.2.0/24" spellcheck={false} autocapitalize="none" onInput={(event) => setTyped(event.currentTarget.value)} />
        </label>
        <label>
          Duration
          <select value={hours} onInput={(event) => setHours(Number(event.currentTarget.value))}>
            {DURATIONS.map(([label, value]) => <option key={value} value={value}>{label}</option>)}
          </select>
        </label>
      </div>
      {/^[^/]*:[^/]*$/.test(network) && <small>An IPv6 client can change its address within its /64, so ban that network.</small>}
    </Confirm>
  );
}
