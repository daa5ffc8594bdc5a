// The top lists of a report. Each value is a link that filters the report.
import { useEffect, useRef, useState } from "preact/hooks";
import { useParameter, withChanges } from "../../address";
import { segment } from "../../api";
import { latency, pathText, short } from "../../format";
import { usePolled } from "../../polling";
import { BanDialog, banOf } from "../../parts/ban";
import { ChangeButton, Problem } from "../../parts/confirm";
import { FilterField } from "../../parts/filter";
import type { Ban } from "../../types";
import { address, POLL_MS, reportQuery } from "./period";
import type { ListName, SiteHistory, TopEntry } from "./types";

/** How many entries a card shows, then its dialog, and at most. */
const [CARD_ENTRIES, DIALOG_ENTRIES, MAX_ENTRIES] = [8, 100, 1000];
/** A search waits this long for the next letter. */
const TYPING_MS = 250;

interface List {
  name: ListName;
  title: string;
  /** The parameter that filters a report by one of its values. */
  filter: string;
}

const list = (name: ListName, title: string, filter: string): List => ({ name, title, filter });

/** The lists that share a card. */
const CARDS: List[][] = [
  [list("viewed_pages", "Pages", "page"), list("assets", "Assets", "page"), list("requested_pages", "Requested", "page")],
  [list("referrers", "Referrers", "referrer"), list("countries", "Countries", "country")],
  [list("browsers", "Browsers", "browser"), list("systems", "Systems", "system")],
  [list("bots", "Bots", "bot"), list("user_agents", "User agents", "user_agent")],
  [list("clients", "Clients", "client"), list("networks", "Networks", "network")],
  [list("errors", "Errors", "error")],
];

const NOTES: Partial<Record<ListName, string>> = {
  requested_pages: "All paths but assets, also those of bots, redirects and errors.",
  countries: "Countries need [geo] in the configuration.",
};

interface Props {
  site: string;
  query: string;
}

export function TopLists({ report, ...props }: Props & { report: SiteHistory }) {
  const isByTime = new URLSearchParams(props.query).get("by") === "time";
  const sort = (by: string | null) => (location.hash = address(props.site, props.query, { by }));

  return (
    <section aria-label="Top lists">
      <div class="spans" role="group" aria-label="Order">
        <button class="quiet" aria-pressed={!isByTime} onClick={() => sort(null)}>By requests</button>
        <button class="quiet" aria-pressed={isByTime} onClick={() => sort("time")}>By the targets' time</button>
      </div>
      <div class="top-lists">{CARDS.map((lists) => <Card key={lists[0]!.name} lists={lists} report={report} {...props} />)}</div>
    </section>
  );
}

function Card({ lists, report, ...props }: Props & { lists: List[]; report: SiteHistory }) {
  const [parameter, setParameter] = useParameter("lists");
  const chosenNames = parameter.split(",").filter(Boolean);
  const chosen = lists.find(({ name }) => chosenNames.includes(name));
  const [isExtended, setExtended] = useState(false);
  const shown = chosen ?? lists.find(({ name }) => report.top[name].length > 0) ?? lists[0]!;
  const entries = report.top[shown.name];

  const choose = (one: List) => {
    const ofOtherCards = chosenNames.filter((name) => !lists.some((own) => own.name === name));
    setParameter([...ofOtherCards, one.name].join());
  };
  return (
    <section class="card" aria-label={shown.title}>
      <h2>{lists.map((one) => <button key={one.name} aria-pressed={one === shown} onClick={() => choose(one)}>{one.title}</button>)}</h2>
      {entries.length === 0 && <p class="nothing">{(shown.name === "countries" && NOTES.countries) || "None in this period."}</p>}
      <Entries list={shown} entries={entries.slice(0, CARD_ENTRIES)} {...props} />
      {shown.name === "requested_pages" && <small>{NOTES.requested_pages}</small>}
      {entries.length > 0 && <button class="quiet" aria-label={`Search and show more: ${shown.title}`} onClick={() => setExtended(true)}>Search and show more</button>}
      {isExtended && <Extended list={shown} onClose={() => setExtended(false)} {...props} />}
    </section>
  );
}

function Extended({ list, onClose, site, query }: Props & { list: List; onClose: () => void }) {
  const dialog = useRef<HTMLDialogElement>(null);
  useEffect(() => dialog.current?.showModal(), []);

  const [typed, setTyped] = useState("");
  const [search, setSearch] = useState("");
  useEffect(() => {
    const timer = setTimeout(() => setSearch(typed.trim()), TYPING_MS);
    return () => clearTimeout(timer);
  }, [typed]);

  const [limit, setLimit] = useState(DIALOG_ENTRIES);
  const { data, error } = usePolled<SiteHistory>(`history/sites/${segment(site)}?${withChanges(reportQuery(query), { search, limit: String(limit) })}`, 4 * POLL_MS, { keepsLast: true });
  const entries = data?.top[list.name];

  return (
    <dialog ref={dialog} class="extended" aria-label={list.title} onClose={onClose}>
      <div class="content">
        <header>
          <h2>{list.title}</h2>
          <FilterField of={list.title.toLowerCase()} hint="Search" value={typed} onInput={setTyped} />
        </header>
        <div tabIndex={0} role="group" aria-label="Entries">
          {error && <Problem error={error} />}
          {!error && !entries?.length && <p class="nothing" role="status">{entries ? "Nothing matches the search." : "Loading …"}</p>}
          <Entries list={list} entries={entries ?? []} site={site} query={query} onFollow={onClose} />
        </div>
        <footer>
          {entries?.length === DIALOG_ENTRIES && limit < MAX_ENTRIES && <button type="button" onClick={() => setLimit(MAX_ENTRIES)}>Show more</button>}
          <button type="button" onClick={() => dialog.current?.close()}>Close</button>
        </footer>
      </div>
    </dialog>
  );
}

function Entries({ list: { name, filter }, entries, site, query, onFollow }: Props & { list: List; entries: TopEntry[]; onFollow?: () => void }) {
  const hasBans = name === "networks" || name === "clients";
  const { data: bans = [], refresh } = usePolled<Ban[]>(hasBans ? "bans" : null, POLL_MS);
  const [banning, setBanning] = useState<string>();
  const text = ({ value }: TopEntry) => (filter === "page" ? pathText(value) : value);
  const isByTime = new URLSearchParams(query).get("by") === "time";
  const amount = (entry: TopEntry) => (isByTime ? entry.target_us : entry.requests);

  return (
    <>
      <ol class="bars">
        {entries.map((entry) => (
          <li key={entry.value} style={{ "--share": `${(100 * amount(entry)) / (amount(entries[0]!) || 1)}%` }}>
            <a href={address(site, query, { [filter]: entry.value })} title={text(entry)} onClick={onFollow}>{text(entry)}</a>
            {hasBans && (banOf(entry.network ?? entry.value, bans) ? <span class="state warn">banned</span> : (
              <ChangeButton type="button" class="quiet" aria-label={`Ban ${entry.value}`} onClick={() => setBanning(entry.network ?? entry.value)}>Ban …</ChangeButton>
            ))}
            <b>{isByTime ? latency(entry.target_us) : short(entry.requests)}</b>
          </li>
        ))}
      </ol>
      {banning && <BanDialog proposed={banning} bans={bans} onClose={() => { setBanning(undefined); refresh(); }} />}
    </>
  );
}
