// The page: which view is shown, and what all views share.
import { render } from "preact";
import { useEffect, useState } from "preact/hooks";
import { followAddress, useView } from "./address";
import { forgetToken, hasToken, isReadOnly, read } from "./api";
import { span } from "./format";
import { useEvents, usePolled } from "./polling";
import { GroupTabs, missingView, ViewTabs } from "./parts/navigation";
import { restoreTheme, Theme } from "./parts/theme";
import "./style/index.css";
import type { Overview } from "./types";
import { AgentsPage } from "./views/agents";
import { BansPage } from "./views/bans";
import { ClusterPage } from "./views/cluster";
import { ConfigurationPage, Unconfirmed } from "./views/configuration";
import { ConnectionsPage } from "./views/connections";
import { EventsPage } from "./views/events";
import { ExplainPage } from "./views/explain";
import { FleetPage } from "./views/fleet";
import { SiteHistoryPage } from "./views/history/site";
import { HistoryPage } from "./views/history/sites";
import { ListenerPage, ListenersPage, PoolsPage, RoutesPage } from "./views/lists";
import { Login } from "./views/login";
import { OverviewPage } from "./views/overview";
import { PoolPage } from "./views/pool";
import { SitesPage } from "./views/sites/list";
import { SlowPage } from "./views/slow";
import { TailPage } from "./views/tail";
import { CurrentStatus, Reasons } from "./status";
import { askBeforeLeaving } from "./storage";
import { forgetCaptured } from "./tail";

/** With a poll every second, the banner appears within five seconds. */
const SILENCE_MS = 3000;

/** A login and a logout each begin a new page, so that nothing of another token stays in view. */
function Sessions() {
  const [session, setSession] = useState(0);
  return <Page key={session} onNewSession={() => setSession(session + 1)} />;
}

function Page({ onNewSession }: { onNewSession: () => void }) {
  const { data: overview, error, refresh } = usePolled<Overview>("overview", 1000, { silenceMs: SILENCE_MS });
  const isKnown = overview !== undefined;
  const events = useEvents(isKnown, refresh);
  const [reasons, setReasons] = useState<Record<string, string>>({});
  useEffect(() => {
    if (isKnown) read<Record<string, string>>("reasons").then(setReasons, () => {});
  }, [isKnown]);
  const { view, name, query } = useView();
  const isLoggedOut = error?.reason === "unauthorized";
  useEffect(() => {
    if (isLoggedOut) forgetCaptured();
  }, [isLoggedOut]);
  if (isLoggedOut) return <Login isWrong={hasToken()} onDone={onNewSession} />;

  const signOut = hasToken() && <button class="quiet" onClick={() => { forgetToken(); onNewSession(); }}>Sign out</button>;
  if (!overview) return <main><p class="nothing" role="status">{error?.message ?? "Loading …"} {error && signOut}</p></main>;

  const { fleet } = overview.status;
  const missing = missingView({ overview, view });
  const skip = (event: Event) => {
    event.preventDefault();
    document.getElementById("content")?.focus();
  };
  return (
    <Reasons.Provider value={reasons}>
      <CurrentStatus.Provider value={overview.status}>
        <a class="skip" href="#content" onClick={skip}>Skip to the content</a>
        <header class="top">
          <a class="brand" href="#/"><img src="icon.svg" alt="" width="28" height="28" />Evenkeel</a>
          <GroupTabs overview={overview} view={view} />
          {isReadOnly() && <span class="state idle">Read-only</span>}
          <Theme />
          {signOut}
        </header>
        <ViewTabs overview={overview} view={view} />
        <div class="banners">
          {error && <p class="lost" role="alert">{error.message} The data shown is stale; retrying …</p>}
          <Unconfirmed left={overview.status.rollback_in_s} />
        </div>
        <main id="content" tabIndex={-1}>
          {missing && <p class="nothing">{missing} <a href="#/">Go to the overview</a></p>}
          {view === "" && <OverviewPage overview={overview} events={events} />}
          {view === "sites" && <SitesPage overview={overview} events={events} />}
          {view === "history" && !name && <HistoryPage query={query} />}
          {view === "history" && name && <SiteHistoryPage key={name} site={name} query={query} listeners={overview.listeners} />}
          {view === "listeners" && !name && <ListenersPage overview={overview} />}
          {view === "listeners" && name && <ListenerPage key={name} name={name} overview={overview} events={events} />}
          {view === "routes" && <RoutesPage overview={overview} />}
          {view === "pools" && !name && <PoolsPage overview={overview} />}
          {view === "pools" && name && <PoolPage key={name} name={name} overview={overview} events={events} />}
          {view === "connections" && <ConnectionsPage />}
          {view === "bans" && <BansPage status={overview.status} />}
          {view === "agents" && <AgentsPage />}
          {view === "cluster" && <ClusterPage events={events} />}
          {view === "fleet" && fleet && <FleetPage status={fleet} />}
          {view === "tail" && <TailPage />}
          {view === "slow" && <SlowPage />}
          {view === "explain" && !missing && <ExplainPage overview={overview} />}
          {view === "configuration" && <ConfigurationPage overview={overview} events={events} />}
          {view === "events" && <EventsPage events={events} />}
        </main>
        <footer class="bottom">
          {fleet && `Node ${fleet.node} of fleet ${fleet.name} · `}
          Evenkeel {overview.status.version} · up for {span(overview.status.uptime_s)} · <a href="api/v1/openapi.json">API</a>
        </footer>
      </CurrentStatus.Provider>
    </Reasons.Provider>
  );
}

restoreTheme();
followAddress();
askBeforeLeaving();
render(<Sessions />, document.getElementById("page")!);
