/** The frame around the pages: signing in, navigation, and the state of the connection. */

import { useEffect, useErrorBoundary, useRef, useState } from "preact/hooks";
import { hasCode, token } from "./api/http";
import type { Whoami } from "./api/types";
import { useCell } from "./lib/cell";
import { refresh } from "./lib/hooks";
import { type Route, link, route } from "./lib/route";
import { verdict } from "./model/health";
import { type View, keepMonitoring, monitor } from "./model/monitor";
import { followRoles, identify, session, signOut } from "./model/session";
import { HistoryPage } from "./pages/keyspaces/history";
import { KeyspacePage } from "./pages/keyspaces/keyspace";
import { Keyspaces } from "./pages/keyspaces/list";
import { NodePage } from "./pages/node";
import { Operations } from "./pages/operations";
import { Overview } from "./pages/overview";
import { KeyspacePlugin } from "./pages/plugins/keyspace";
import { Plugins } from "./pages/plugins/list";
import { Shards } from "./pages/shards/list";
import { ShardPage } from "./pages/shards/shard";
import { SignIn } from "./pages/sign-in";
import { Users } from "./pages/users";
import { DialogHost } from "./ui/dialog";
import { Outcomes } from "./ui/outcome";
import { Badge, Button, Empty, Failure, Loading, NeedsRole, Page } from "./ui/parts";
import { ProblemText } from "./ui/problem";

/** The title of each section, and the path of its icon. */
const SECTIONS = new Map<string, [string, string]>([
  ["overview", ["Overview", "M2 10h3.5l2.5-6 4 12 2.5-6H18"]],
  ["shards", ["Shards", "M3 3h5.5v5.5H3zM11.5 3H17v5.5h-5.5zM3 11.5h5.5V17H3zM11.5 11.5H17V17h-5.5z"]],
  ["keyspaces", ["Keyspaces", "M3.5 5c0-3 13-3 13 0s-13 3-13 0v10c0 3 13 3 13 0V5M3.5 10c0 3 13 3 13 0"]],
  ["plugins", ["Plugins", "M7 2v4M13 2v4M4.5 6h11v3a5.5 5.5 0 0 1-11 0zM10 14.5V18"]],
  ["operations", ["Operations", "M3 5l1.5 1.5L7 4M3 13l1.5 1.5L7 12M10.5 5.5H17M10.5 13.5H17"]],
  ["users", ["Users", "M6.5 6.5a3.5 3.5 0 1 0 7 0 3.5 3.5 0 0 0-7 0M3.5 17.5c0-6.5 13-6.5 13 0"]],
]);
/** A name goes into the paths of requests, where `.` and `..` would lead elsewhere. */
const NAME = /^(?!\.+$)[\w.-]*$/;
/** The parameters that open one item of a list. */
const ITEMS = ["key", "run", "queue"];
const THEMES = ["system", "light", "dark"];
const THEME = "raftkv-theme";

const menuItemOf = (section: string): string => (section === "nodes" ? "overview" : section);

export function App() {
  const now = useCell(session);
  const [theme, setTheme] = useState(localStorage.getItem(THEME) ?? "system");
  useEffect(() => {
    document.documentElement.dataset.theme = theme;
    localStorage.setItem(THEME, theme);
  }, [theme]);
  if (now.state === "unknown") return <Loading />;
  if (now.state === "signed out") return <SignIn error={now.error} />;
  if (now.state === "failed") {
    return (
      <main class="alone">
        <Failure error={now.error} retry={() => void identify()} />
      </main>
    );
  }
  const nextTheme = THEMES[(THEMES.indexOf(theme) + 1) % THEMES.length]!;
  return <Frame me={now.me} theme={theme} switchTheme={() => setTheme(nextTheme)} />;
}

function Frame({ me, theme, switchTheme }: { me: Whoami; theme: string; switchTheme: () => void }) {
  const at = useCell(route);
  const polled = useCell(monitor);
  const { view, error } = me.monitor ? polled : {};
  const main = useRef<HTMLElement>(null);
  const [section = me.monitor ? "overview" : "keyspaces", name] = at.segments;
  useEffect(() => {
    const stop = new AbortController();
    if (me.monitor) void keepMonitoring(stop.signal);
    return () => stop.abort();
  }, [me.monitor]);
  useEffect(() => {
    const stop = new AbortController();
    if (me.user) void followRoles(stop.signal);
    return () => stop.abort();
  }, [me.user]);
  const place = JSON.stringify([at.segments, ITEMS.map((item) => at.query.get(item))]);
  useEffect(() => {
    scrollTo(0, 0);
    if (document.activeElement === document.body && name) main.current?.focus({ preventScroll: true });
  }, [place, name]);
  const health = (view ?? error) && verdict({ view, error });
  const outage = !error && section !== "overview" && view?.problems.find(({ tone }) => tone === "bad");
  return (
    <div class="frame">
      <button class="skip" onClick={() => main.current?.focus()}>
        Skip to the content
      </button>
      <aside>
        <div class="brand">
          <img src="icon.svg" alt="" width="26" height="26" /> RaftKV
        </div>
        <nav aria-label="Pages">
          {[...SECTIONS].map(([id, [title, icon]]) => (
            <a href={link([id])} aria-current={id === menuItemOf(section) ? "page" : undefined}>
              <svg viewBox="0 0 20 20" aria-hidden="true">
                <path d={icon} />
              </svg>
              {title}
            </a>
          ))}
        </nav>
        {health && <Badge tone={health.tone}>{health.word}</Badge>}
        <footer>
          <span class="muted">
            {me.user ? `${me.user} at ` : ""}
            {location.host}
          </span>
          <span class="row">
            <Button onClick={switchTheme}>Theme: {theme}</Button>
            <a href="licences.txt">Licences</a>
            {token.get() && <Button onClick={signOut}>Sign out</Button>}
          </span>
        </footer>
      </aside>
      <main ref={main} tabIndex={-1}>
        <Outcomes />
        {error && <LostContact error={error} view={view} />}
        {outage && (
          <section class="notice bad" aria-label="Outage">
            <ProblemText of={outage} />
          </section>
        )}
        <Content key={`${section}/${name}`} section={section} at={at} me={me} view={view} isLoading={!view && !error} />
      </main>
      <DialogHost />
    </div>
  );
}

function LostContact({ error, view }: { error: Error; view?: View }) {
  const others = view?.cluster.nodes.filter((node) => node.state === "up" && node.address !== location.host) ?? [];
  return (
    <Failure error={error} retry={refresh} outdatedAt={view?.at}>
      {/* A node refuses requests that another origin makes, so a link would not work. */}
      {hasCode(error, "unreachable") && others.length > 0 && (
        <small>
          The page keeps trying. To use another node, paste its address into the address bar:{" "}
          {others.slice(0, 3).map(({ address }) => (
            <code class="whole">{`${location.protocol}//${address}/console/`}</code>
          ))}
        </small>
      )}
    </Failure>
  );
}

interface ContentProps {
  section: string;
  at: Route;
  me: Whoami;
  view?: View;
  isLoading: boolean;
}

function Content({ section, at, me, view, isLoading }: ContentProps) {
  const [crash, recover] = useErrorBoundary() as [Error | undefined, () => void];
  const [title] = SECTIONS.get(menuItemOf(section)) ?? [];
  const name = at.segments[1];
  if (crash) return <Failure error={new Error(`this page has failed: ${crash.message}`)} retry={recover} />;
  if (!title || !NAME.test(name ?? "")) return <Empty title="There is no such page">Choose one from the menu.</Empty>;
  if (section === "users") return <Users />;
  if (me.monitor && isLoading) return <Loading />;
  if (section === "keyspaces" && name && at.segments[2] === "history")
    return <HistoryPage key={name} name={name} view={view} />;
  if (section === "keyspaces")
    return name ? <KeyspacePage name={name} at={at} view={view} /> : <Keyspaces me={me} view={view} />;
  if (!view) return <Page title={title}>{!me.monitor && <NeedsRole role="monitor" what="This page" />}</Page>;
  if (section === "nodes" && name) return <NodePage name={name} view={view} />;
  if (section === "shards") return name ? <ShardPage name={name} view={view} /> : <Shards view={view} />;
  if (section === "plugins") return name ? <KeyspacePlugin keyspace={name} view={view} /> : <Plugins view={view} />;
  return section === "operations" ? <Operations view={view} /> : <Overview view={view} />;
}
