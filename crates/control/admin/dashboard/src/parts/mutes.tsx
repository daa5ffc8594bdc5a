// The mutes of notifications, with the dialogs that set and end one.
import { useState } from "preact/hooks";
import { mute, unmute } from "../actions";
import { moment } from "../format";
import type { Mute } from "../types";
import { ChangeButton, Confirm } from "./confirm";

export function Mutes({ mutes }: { mutes: Mute[] }) {
  const [isAdding, setAdding] = useState(false);
  const [ending, setEnding] = useState<string>();
  return (
    <>
      {mutes.map(({ site, until }) => (
        <p key={site}>
          Notifications{site !== "*" && ` of ${site}`} are muted until {moment(until)}.{" "}
          <ChangeButton class="quiet" onClick={() => setEnding(site)}>Unmute …</ChangeButton>
        </p>
      ))}
      <p><ChangeButton class="quiet" onClick={() => setAdding(true)}>Mute notifications …</ChangeButton></p>
      {isAdding && <NewMute onClose={() => setAdding(false)} />}
      {ending && <Confirm action={unmute(ending)} onClose={() => setEnding(undefined)} />}
    </>
  );
}

function NewMute({ onClose }: { onClose: () => void }) {
  const [site, setSite] = useState("");
  const [hours, setHours] = useState("1");
  return (
    <Confirm action={mute(site.trim(), Number(hours))} onClose={onClose}>
      <label>Site or pool (optional)
        <input placeholder="All problems" value={site} onInput={(event) => setSite(event.currentTarget.value)} />
      </label>
      <label>Hours
        <input type="number" min="0.1" max="720" step="any" required value={hours} onInput={(event) => setHours(event.currentTarget.value)} />
      </label>
    </Confirm>
  );
}
