/** A keyspace's events as they happen. */

import { useEffect, useMemo, useState } from "preact/hooks";
import { hasCode, path } from "../../api/http";
import { type Fields, bytesIn, previewOf } from "../../api/keys";
import { type Position, watch } from "../../api/watch";
import { type Bytes, percentEncoded } from "../../lib/bytes";
import { Cell, useCell } from "../../lib/cell";
import { clock, count } from "../../lib/format";
import { Check } from "../../ui/form";
import { Badge, Button, Card, Empty, Failure, Loading, Notice } from "../../ui/parts";
import { type Column, Table } from "../../ui/table";
import { KeyText, Prose, Text } from "../../ui/text";
import { usePrefix } from "./prefix";

const KEPT_EVENTS = 500;
/** A busy keyspace redraws the list no more often. */
const REDRAW_MS = 500;

interface Seen {
  number: number;
  at: number;
  kind: string;
  subject: Bytes;
  data: Bytes;
  version: string;
}

interface Feed {
  /** The newest first. */
  events: Seen[];
  total: number;
  isLive: boolean;
  /** When the watch first began. */
  since?: number;
  /** When events were last found to be missing. */
  gapAt?: number;
  error?: Error;
}

/** The events of `selection`. Its watch goes on from the last event after a stop, a failure or a change of `options`. */
function useFeed(selection: string, options: string, round: number, isPaused: boolean): Feed {
  const kept = useMemo(
    () => ({ selection, position: { token: "" }, shown: new Cell<Feed>({ events: [], total: 0, isLive: false }) }),
    [selection],
  );
  useEffect(() => {
    const stop = new AbortController();
    if (!isPaused) follow(kept.selection + options, kept.position, kept.shown, stop.signal);
    return () => stop.abort();
  }, [kept, options, round, isPaused]);
  return useCell(kept.shown);
}

/** Adds a watch's events to `shown`. */
function follow(target: string, position: Position, shown: Cell<Feed>, signal: AbortSignal): void {
  let feed = shown.value;
  let timer: number | undefined;
  const redraw = (): void => {
    clearTimeout(timer);
    timer = undefined;
    shown.set(feed);
  };
  const update = (change: Partial<Feed>): void => {
    feed = { ...feed, ...change };
    timer ??= setTimeout(redraw, REDRAW_MS);
  };
  const events = (batch: Fields[]): void => {
    if (!batch.length && feed.isLive) return;
    const total = feed.total + batch.length;
    const seen = batch
      .slice(-KEPT_EVENTS)
      .reverse()
      .map((fields, place) => seenOf(fields, total - place));
    const since = feed.since ?? Date.now();
    update({ events: [...seen, ...feed.events].slice(0, KEPT_EVENTS), total, since, isLive: true, error: undefined });
  };
  const gap = (): void => update({ gapAt: Date.now() });
  signal.addEventListener("abort", () => {
    update({ isLive: false, error: undefined });
    redraw();
  });
  void watch(target, position, { events, gap, failed: (error) => update({ error, isLive: false }) }, signal);
}

function seenOf(fields: Fields, number: number): Seen {
  const [subject, data] = (fields.kind ? ["key", "value"] : ["topic", "data"]).map(
    (name) => previewOf(bytesIn(fields, name)).start,
  );
  return {
    number,
    at: Date.now(),
    kind: fields.kind ?? "event",
    subject: subject!,
    data: data!,
    version: fields.version ?? "",
  };
}

interface Props {
  keyspace: string;
  type: string;
  ofKeys: boolean;
  /** A watch stays open while shards cannot serve. */
  outage?: string;
}

export function Events({ keyspace, type, ofKeys, outage }: Props) {
  const [round, setRound] = useState(0);
  const [isPaused, setPaused] = useState(false);
  const [omitsData, setOmitsData] = useState(false);
  const restart = (): void => {
    setRound(round + 1);
    setPaused(false);
  };
  const prefix = usePrefix(keyspace, "Follow", restart);
  const selector =
    `${ofKeys ? "prefix" : "topic_prefix"}=${percentEncoded(prefix.bytes)}` + (type && path`&type=${type}`);
  const feed = useFeed(path`ks/${keyspace}/watch` + `?${selector}`, `&keys_only=${omitsData}`, round, isPaused);
  const columns: Column<Seen>[] = [
    { title: "Seen at", cell: ({ at }) => clock(at) },
    {
      title: "Kind",
      cell: ({ kind }) => <Badge tone={kind === "put" || kind === "event" ? "info" : "warn"}>{kind}</Badge>,
    },
    {
      title: ofKeys ? "Key" : "Topic",
      cell: ({ subject }) => <KeyText of={subject} />,
    },
    {
      title: ofKeys ? "Value" : "Data",
      kind: "wide",
      cell: ({ data }) => (
        <span class="mono">
          <Text of={data} limit={250} />
        </span>
      ),
    },
    { title: "Version", kind: "number", cell: ({ version }) => version },
  ];
  const state = isPaused
    ? "stopped"
    : feed.isLive
      ? (outage ?? (feed.gapAt ? "live, with a gap" : "live"))
      : "not connected";
  const title = (
    <>
      Events <Badge tone={state === "live" ? "good" : "plain"}>{state}</Badge>{" "}
      <span class="muted">
        {feed.total > KEPT_EVENTS && `the last ${KEPT_EVENTS} of ${count(feed.total)} `}
        {feed.since && `since ${clock(feed.since)}`}
      </span>
    </>
  );
  const actions = (
    <>
      <Check label={ofKeys ? "Without values" : "Without data"} value={omitsData} onChange={setOmitsData} />
      {prefix.form}
      <Button onClick={() => setPaused(true)} refusal={isPaused ? "It is stopped" : undefined}>
        Stop
      </Button>
    </>
  );
  const empty = <Empty title="No events yet">They appear here as they happen. Earlier events are not shown.</Empty>;
  return (
    <Card title={title} actions={actions}>
      {hasCode(feed.error, "no_events") ? (
        <Notice tone="info">
          <Prose of={feed.error!.message} />
        </Notice>
      ) : (
        <Failure error={feed.error} retry={restart} />
      )}
      {feed.gapAt && (
        <Notice tone="warn">Some events before {clock(feed.gapAt)} are missing: the nodes no longer kept them.</Notice>
      )}
      <Table
        rows={feed.events}
        columns={columns}
        keyOf={({ number }) => number}
        empty={state === "not connected" ? !feed.error && <Loading /> : empty}
      />
    </Card>
  );
}
