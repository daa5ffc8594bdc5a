// The drains, disabled targets, pauses and maintenances in force.
import { duration } from "../format";
import type { Order, Status } from "../types";

const subject = ({ pool, target }: Order): string => (target ? `${target} in ${pool}` : `Pool ${pool}`);

export function Orders({ status }: { status: Status }) {
  return (
    <>
      {status.orders.length > 0 && (
        <ul aria-label="Orders in force">
          {status.orders.map((order) => (
            <li key={`${subject(order)} ${order.state}`}>
              {subject(order)} is {order.state}, as ordered {duration(order.age_s)} ago.
            </li>
          ))}
        </ul>
      )}
      {status.storage_error && <p class="bad">Orders and bans will not outlast a restart: {status.storage_error}.</p>}
    </>
  );
}
