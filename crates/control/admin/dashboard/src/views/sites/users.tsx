// The users whose password hashes are written in a site.
import { send } from "../../api";
import { namesIn } from "./fields";

export const NO_USER = { name: "", password: "" };
type User = typeof NO_USER;

/** Only the hash reaches the plan, the audit log and the file. */
export async function hashOf(password: string): Promise<string> {
  const response = await send({ method: "POST", path: "password-hashes", body: { password } });
  const { hash }: { hash: string } = await response.json();
  return hash;
}

interface Props {
  names: string;
  setNames: (names: string) => void;
  /** The user who is added, or who gets a new password. */
  user: User;
  setUser: (user: User) => void;
}

export function Users({ names, setNames, user, setUser }: Props) {
  const all = namesIn(names);
  const isBegun = user.name !== "" || user.password !== "";

  return (
    <>
      {all.length > 0 && (
        <div class="filters" role="group" aria-label="Users">
          Users:
          {all.map((name) => (
            <button key={name} type="button" aria-label={`Remove the user ${name}`}
              onClick={() => setNames(all.filter((other) => other !== name).join("\n"))}>{name} ✕</button>
          ))}
        </div>
      )}
      <div class="fields">
        <label>
          Add a user
          <input value={user.name} placeholder="None" required={isBegun} spellcheck={false} autocapitalize="none" autocomplete="off"
            onInput={(event) => setUser({ ...user, name: event.currentTarget.value })} />
        </label>
        <label>
          The user's password
          <input type="password" value={user.password} required={isBegun} autocomplete="new-password"
            onInput={(event) => setUser({ ...user, password: event.currentTarget.value })} />
        </label>
      </div>
    </>
  );
}
