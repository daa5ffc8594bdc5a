// The tabs: one row of groups, and a second row with the views of the current group.
import { isReadOnly } from "../api";
import type { Overview } from "../types";

interface View {
  path: string;
  label: string;
  /** Whether the process uses its feature. Always, if this is absent. */
  isUsed?: (overview: Overview) => boolean;
}

interface Group {
  label: string;
  views: View[];
}

const single = (view: View): Group => ({ label: view.label, views: [view] });
const hasHttp = ({ listeners }: Overview) => listeners.some(({ protocol }) => protocol === "http");

const GROUPS: Group[] = [
  single({ path: "", label: "Overview" }),
  // A process that only balances TCP or UDP has no use for sites.
  single({ path: "sites", label: "Sites", isUsed: (overview) => hasHttp(overview) || overview.listeners.length === 0 }),
  single({ path: "history", label: "History", isUsed: hasHttp }),
  {
    label: "Routing",
    views: [
      { path: "listeners", label: "Listeners" },
      { path: "routes", label: "Routes", isUsed: ({ routes }) => routes.length > 0 },
      { path: "pools", label: "Pools", isUsed: ({ pools }) => pools.length > 0 },
      { path: "explain", label: "Explain", isUsed: () => !isReadOnly() },
    ],
  },
  {
    label: "Activity",
    views: [
      { path: "tail", label: "Live" },
      { path: "slow", label: "Slow requests" },
      { path: "connections", label: "Connections" },
      { path: "bans", label: "Bans" },
      { path: "events", label: "Events" },
    ],
  },
  {
    label: "Nodes",
    views: [
      { path: "fleet", label: "Fleet", isUsed: ({ status }) => status.fleet !== undefined },
      { path: "cluster", label: "Cluster", isUsed: ({ in_cluster }) => in_cluster },
      { path: "agents", label: "Agents", isUsed: ({ accepts_agents, in_cluster }) => accepts_agents || in_cluster },
    ],
  },
  single({ path: "configuration", label: "Configuration" }),
];

interface Props {
  overview: Overview;
  /** The path of the current view. It is shown even if its feature is unused. */
  view: string;
}

/** Why the address has no page, if that is so. */
export function missingView({ overview, view }: Props): string | undefined {
  if (view === "fleet" && !overview.status.fleet) return "This process is not a node of a fleet.";
  if (view === "explain" && isReadOnly()) return "An explanation may show credentials, so it needs the admin token.";
  return GROUPS.some(({ views }) => views.some(({ path }) => path === view)) ? undefined : "There is no such page.";
}

function shownGroups({ overview, view }: Props): Group[] {
  const isShown = ({ path, isUsed }: View) => path === view || (isUsed?.(overview) ?? true);
  return GROUPS.map(({ label, views }) => ({ label, views: views.filter(isShown) })).filter(({ views }) => views.length > 0);
}

export function GroupTabs(props: Props) {
  return (
    <nav aria-label="Sections">
      {shownGroups(props).map(({ label, views }) => {
        const first = views[0]!;
        const isSingle = views.length === 1;
        const isCurrent = views.some(({ path }) => path === props.view);
        return (
          <a key={label} href={`#/${first.path}`} aria-current={isCurrent ? (isSingle ? "page" : "true") : undefined}>
            {isSingle ? first.label : label}
          </a>
        );
      })}
    </nav>
  );
}

export function ViewTabs(props: Props) {
  const group = shownGroups(props).find(({ views }) => views.some(({ path }) => path === props.view));
  if (!group || group.views.length === 1) return null;
  return (
    <nav class="views" aria-label={group.label}>
      {group.views.map(({ path, label }) => (
        <a key={path} href={`#/${path}`} aria-current={props.view === path ? "page" : undefined}>{label}</a>
      ))}
    </nav>
  );
}
