// Asks for the token, once.
import { useState } from "preact/hooks";
import { type ApiError, checkToken, setToken } from "../api";

export function Login({ isWrong, onDone }: { isWrong: boolean; onDone: () => void }) {
  const [token, setText] = useState("");
  const [isRemembered, setRemembered] = useState(false);
  const [problem, setProblem] = useState(isWrong ? "The token is no longer valid." : "");
  const enter = async (event: Event) => {
    event.preventDefault();
    try {
      await checkToken(token.trim());
      setToken(token.trim(), isRemembered);
      onDone();
    } catch (error) {
      const { reason, message } = error as ApiError;
      setProblem(reason === "unauthorized" ? "The token is wrong." : message);
    }
  };
  return (
    <main class="login">
      <form class="card" onSubmit={enter}>
        <img src="icon.svg" alt="" width="44" height="44" />
        <h1>Evenkeel</h1>
        <label>Admin token
          <input type="password" autocomplete="current-password" required autofocus value={token}
            onInput={(event) => setText(event.currentTarget.value)} />
        </label>
        <label class="check">
          <input type="checkbox" checked={isRemembered} onInput={(event) => setRemembered(event.currentTarget.checked)} />
          Remember it in this browser
        </label>
        {problem && <p class="bad" role="alert">{problem}</p>}
        <button class="main">Continue</button>
        <small>It is <code>admin.token</code> or <code>admin.read_token</code> in the configuration.</small>
      </form>
    </main>
  );
}
