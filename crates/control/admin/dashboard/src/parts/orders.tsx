// The drains, disabled targets, pauses, maintenances and bans in force.
import { count, duration } from "../format";
import type { Order, Status } from "../types";

const subject = ({ pool, target }: Order): string => (target ? `${target} in ${pool}` : `Pool ${pool}`);

export function Orders({ status }: { status: Status }) {
  return (
    <>
      {status.orders.length + status.bans.length > 0 && (
        <ul aria-label="Orders in force">
          {status.orders.map((order) => (
            <li key={`${subject(order)} ${order.state}`}>
              {subject(order)} is {order.state}, as ordered {duration(order.age_s)} ago.
            </li>
          ))}
          {status.bans.map(({ network, listener, expires_in_s, age_s }) => (
            <li key={`${network} ${listener}`}>
              {network} is banned{listener && ` on ${listener}`} for another {duration(expires_in_s)}, as ordered {duration(age_s)} ago.
            </li>
          ))}
          {status.bans_total > status.bans.length && <li><a href="#/bans">All {count(status.bans_total, "ban")}</a></li>}
        </ul>
      )}
      {status.storage_error && <p class="bad">Orders and bans will not outlast a restart: {status.storage_error}.</p>}
    </>
  );
}
