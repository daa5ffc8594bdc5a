// The users whose password hashes are written in a site.
import { useRef } from "preact/hooks";
import { send } from "../../api";
import { namesIn } from "./fields";

const NO_USER = { name: "", password: "" };
export type User = typeof NO_USER;

export const isBegun = ({ name, password }: User): boolean => name !== "" || password !== "";

/** Only the hash reaches the plan, the audit log and the file. */
export async function hashOf(password: string): Promise<string> {
  const response = await send({ method: "POST", path: "password-hashes", body: { password } });
  const { hash }: { hash: string } = await response.json();
  return hash;
}

interface Props {
  names: string;
  setNames: (names: string) => void;
  /** The users who are added, or who get a new password. */
  users: User[];
  setUsers: (users: User[]) => void;
}

export function Users({ names, setNames, users, setUsers }: Props) {
  const all = namesIn(names);
  const group = useRef<HTMLDivElement>(null);
  const rows = users.length > 0 ? users : [NO_USER];
  const focusLast = (selector: string) => setTimeout(() => [...group.current?.querySelectorAll<HTMLElement>(selector) ?? []].at(-1)?.focus());

  const remove = (name: string) => {
    setNames(all.filter((other) => other !== name).join("\n"));
    setUsers(users.filter((user) => user.name !== name));
    focusLast("input:not([type])");
  };
  const addRow = (name: string) => {
    setUsers([...users.filter((user) => isBegun(user) && user.name !== name), { name, password: "" }]);
    focusLast(name ? "input[type=password]" : "input:not([type])");
  };
  return (
    <div ref={group} class="stack" role="group" aria-label="Users">
      {all.length > 0 && (
        <ul class="users">
          {all.map((name) => (
            <li key={name}>
              <b>{name}</b>
              <button type="button" class="quiet" aria-label={`Change password of ${name}`} onClick={() => addRow(name)}>Change password</button>
              <button type="button" class="quiet" aria-label={`Remove the user ${name}`} onClick={() => remove(name)}>Remove</button>
            </li>
          ))}
        </ul>
      )}
      {rows.map((user, index) => (
        <div key={index} class="fields">
          <label>
            {all.includes(user.name.trim()) ? "New password for" : "Add a user"}
            <input value={user.name} placeholder="None" required={isBegun(user)} pattern="[^:]*[^:\s][^:]*" title="A name cannot have a colon."
              spellcheck={false} autocapitalize="none" autocomplete="off" onInput={(event) => setUsers(rows.with(index, { ...user, name: event.currentTarget.value }))} />
          </label>
          <label>
            The user's password
            <input type="password" value={user.password} required={isBegun(user)} autocomplete="new-password"
              onInput={(event) => setUsers(rows.with(index, { ...user, password: event.currentTarget.value }))} />
          </label>
        </div>
      ))}
      {rows.every(isBegun) && <button type="button" class="quiet apart" onClick={() => addRow("")}>Add another user</button>}
    </div>
  );
}
