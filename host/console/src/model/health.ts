/** The reasons why a cluster is not healthy, each with the page that shows more. */

import { hasCode } from "../api/http";
import type { Cluster, Node, Shard, Zone } from "../api/types";
import { count, duration, firstLine, moment, percent, plural, slotCount, some, versionOf } from "../lib/format";
import { member } from "../lib/json";
import { link } from "../lib/route";
import type { Deployment } from "./deployments";
import type { Reading, View } from "./monitor";
import type { Rates } from "./rates";
import { cannotServe } from "./shards";

/** The share of failed operations that counts as a problem, as in the alert rules. */
export const FAILURE_SHARE = 0.01;
/** With fewer zones, no placement survives the loss of each. */
const ZONES_NEEDED = 3;
/** A message that has waited this long is a problem, as in the alert rules. */
const LATE_MS = 300_000;
/** A plugin's fault is mentioned for this long. */
const RECENT_MS = 600_000;
/** The faults that a node also gives as warnings. */
const AMONG_WARNINGS = ["full_disk", "wrong_clock"];
const WORST_FIRST = ["bad", "warn", "plain"] as const;

export interface Problem {
  /** `bad` for an outage, `warn` for other trouble, and `plain` for trouble that may be over. */
  tone: (typeof WORST_FIRST)[number];
  title: string;
  detail: string;
  link: string;
}

/** The worst first. */
export function problemsOf(reading: Reading, rates: Rates | undefined, deployments: Deployment[]): Problem[] {
  const problems = [
    ...ofShards(reading.cluster),
    ...ofMeta(reading.cluster),
    ...ofNextLoss(reading.cluster),
    ...reading.cluster.nodes.flatMap((node) => [...ofNode(node, reading, rates)]),
    ...ofKeyspaces(reading, deployments),
    ...ofOutboxes(reading),
    ...ofOperations(rates, deployments),
    ...ofZones(reading.cluster),
  ];
  return problems.sort((one, other) => WORST_FIRST.indexOf(one.tone) - WORST_FIRST.indexOf(other.tone));
}

export const lacksReplica = (shard: Shard, cluster: Cluster): boolean =>
  shard.replicas.length < cluster.replicas_wanted;

function* ofShards(cluster: Cluster): Generator<Problem> {
  const { shards } = cluster;
  const about = (found: Shard[]): string =>
    found.length === 1 ? link(["shards", found[0]!.shard_id]) : link(["shards"], { unwell: "true" });
  const lost = shards.filter(cannotServe);
  if (lost[0]) {
    yield {
      tone: "bad",
      title: `${count(lost.length)} of ${plural(shards.length, "shard")} cannot serve`,
      detail: lost[0].reason ?? "",
      link: about(lost),
    };
  }
  const short = shards.filter((shard) => lacksReplica(shard, cluster));
  if (short.length) {
    const detail =
      cluster.nodes.length < cluster.replicas_wanted
        ? "Stop no node, and have another node join."
        : "Stop no node. Turn the balancer on, or run raft-kv-client shard add-replica.";
    yield { tone: "warn", title: `Too few replicas in ${plural(short.length, "shard")}`, detail, link: about(short) };
  }
  const damaged = shards.filter((shard) => shard.failed?.length);
  const first = damaged[0]?.failed?.[0];
  if (first) {
    const title = `Quarantined replicas in ${plural(damaged.length, "shard")}`;
    yield { tone: "warn", title, detail: `On ${first.node_id}: ${first.reason}`, link: about(damaged) };
  }
}

function* ofMeta({ nodes }: Cluster): Generator<Problem> {
  const members = nodes.filter((node) => node.meta);
  const down = members.filter((node) => node.state === "down").map((node) => node.node_id);
  if (!down[0] || 2 * down.length < members.length) return;
  const detail = `No operation can begin or go on. Start ${some(down)}, or see docs/operate/disaster.md if their data is gone.`;
  yield { tone: "bad", title: "The cluster's majority is lost", detail, link: link(["nodes", down[0]]) };
}

/** The groups that have lost a voter, and need all others for their majority. */
function* ofNextLoss({ nodes, shards }: Cluster): Generator<Problem> {
  const down = nodes.filter((node) => node.state === "down").map((node) => node.node_id);
  const hasNoSpare = (voters: string[], quarantined: Shard["failed"] = []): boolean => {
    const working = voters.filter((node) => !down.includes(node) && !quarantined.some((one) => one.node_id === node));
    return working.length < voters.length && working.length === Math.floor(voters.length / 2) + 1;
  };
  const meta = hasNoSpare(nodes.filter((node) => node.meta).map((node) => node.node_id));
  const exposed = shards.filter(({ replicas, failed }) => hasNoSpare(replicas, failed)).map((shard) => shard.shard_id);
  if (!meta && !exposed.length) return;
  const isAll = meta && exposed.length === shards.length;
  yield {
    tone: "warn",
    title: `The loss of one more node can stop ${isAll ? "the cluster" : atRisk({ meta_at_risk: meta, shards_at_risk: exposed })}`,
    detail: "Stop no other node.",
    link: exposed.length ? link(["shards"], { unwell: "true" }) : link(["nodes", down[0]!]),
  };
}

/** The groups that would not survive a loss, in words; empty if all would. */
export const atRisk = ({
  meta_at_risk: meta,
  shards_at_risk: shards,
}: Pick<Zone, "meta_at_risk" | "shards_at_risk">): string =>
  [meta && "the meta group", shards.length && plural(shards.length, "shard")].filter(Boolean).join(" and ");

function* ofZones({ zones = [], nodes, balancer }: Cluster): Generator<Problem> {
  if (!zones.length) return;
  const advice =
    zones.length < ZONES_NEEDED
      ? `Surviving the loss of any zone requires nodes in ${ZONES_NEEDED} zones.`
      : balancer
        ? "The balancer spreads them once each zone has a node that is up and has room."
        : "Turn the balancer on to spread them.";
  for (const one of zones.filter(atRisk)) {
    const { zone, shards_at_risk: shards } = one;
    yield {
      tone: "warn",
      title: `The loss of zone ${zone} would stop ${atRisk(one)}`,
      detail: shards.length ? `${some(shards)}. ${advice}` : advice,
      link: shards.length ? link(["shards"], { zone }) : link(["operations"]),
    };
  }
  const without = nodes.filter((node) => !node.zone).map((node) => node.node_id);
  if (without.length) {
    const detail = `Restart ${some(without)} with --zone.`;
    yield { tone: "warn", title: `${plural(without.length, "node")} without a zone`, detail, link: link(["shards"]) };
  }
}

export function* ofNode(node: Node, { activity, cluster }: Reading, rates?: Rates): Generator<Problem> {
  const name = node.node_id;
  const problem = (title: string, detail: string): Problem => ({
    tone: "warn",
    title: `${name} ${title}`,
    detail,
    link: link(["nodes", name]),
  });
  const faults = (cluster.faults ?? []).filter((fault) => fault.node_id === name);
  if (node.state === "down") {
    const causes = faults.map(({ message, advice }) => `${message}. ${advice}`).join(" ");
    const detail = causes || `Start it, or check the network to ${node.address}.`;
    yield problem("is down", `It has ${plural(node.replicas, "replica")}. ${detail}`);
    return;
  }
  for (const { kind, message, advice } of faults)
    if (!AMONG_WARNINGS.includes(kind)) yield { ...problem("", advice), title: message };
  const [missing, behind] = [member(activity.missing, name), rates?.behind.get(name) ?? []];
  if (missing) yield problem("reports no rates", `The figures here leave it out: ${missing}.`);
  if (node.catching_up)
    yield problem("is catching up", "Some of its replicas do not vote yet. Stop no other node meanwhile.");
  else if (behind.length)
    yield problem("lags behind", `Its replicas of ${some(behind)} are behind. Check its disk and network.`);
  for (const warning of member(activity.nodes, name)?.warnings ?? []) {
    const [title = "", advice] = warning.split(": ");
    yield problem(title, advice ? `${advice[0]!.toUpperCase()}${advice.slice(1)}.` : "");
  }
}

function* ofKeyspaces({ at, keyspaces }: Reading, deployments: Deployment[]): Generator<Problem> {
  for (const { keyspace, plugin, firstFault, lastFaultAt, isFailing } of deployments) {
    if (!lastFaultAt || at - lastFaultAt > RECENT_MS) continue;
    yield {
      tone: isFailing ? "warn" : "plain",
      title: `${versionOf(plugin)} ${isFailing ? "fails" : "failed"} in ${keyspace}`,
      detail: `Last at ${moment(lastFaultAt)}.${firstFault ? ` Its first fault: ${firstLine(firstFault)}` : ""}`,
      link: link(["plugins", keyspace]),
    };
  }
  for (const { keyspace, full, state, unowned_slots, paused, replacing, warnings = [] } of keyspaces) {
    const page = link(paused || replacing ? ["keyspaces", keyspace, "history"] : ["plugins", keyspace]);
    for (const detail of warnings) yield { tone: "plain", title: `${keyspace} has a warning`, detail, link: page };
    if (full) {
      const detail = "It refuses writes. Delete data, or raise the quota with raft-kv-client keyspace quota.";
      yield { tone: "warn", title: `${keyspace} is over its byte quota`, detail, link: link(["keyspaces"]) };
    }
    if (state === "serving" && unowned_slots.length) {
      const title = `${keyspace} has ${plural(slotCount(unowned_slots), "slot")} without a shard`;
      yield {
        tone: "bad",
        title,
        detail: "Their keys are refused. Add one with raft-kv-client shard create.",
        link: link(["shards"]),
      };
    }
  }
}

function* ofOutboxes({ backlogs }: Reading): Generator<Problem> {
  for (const { keyspace, waiting, dead, oldest_age_ms: age, warnings, held_runs: held } of backlogs) {
    const about = { tone: "warn", link: link(["keyspaces", keyspace, "outbox"]) } as const;
    if (warnings.length || age > LATE_MS) {
      const title = waiting
        ? `${keyspace} has ${plural(waiting, "waiting message")}`
        : `Messages of ${keyspace} would wait`;
      yield { ...about, title, detail: warnings.join("; ") || `The oldest has waited ${duration(age)}.` };
    }
    if (dead)
      yield { ...about, title: `${keyspace} has ${plural(dead, "dead letter")}`, detail: "Retry or drop them." };
    if (held) {
      yield {
        tone: "warn",
        link: link(["keyspaces", keyspace, "workflows"], { status: "held" }),
        title: `${keyspace} has ${plural(held, "held run")}`,
        detail: "The list has their causes. Deploy a fix, or roll back.",
      };
    }
  }
}

function* ofOperations(rates: Rates | undefined, deployments: Deployment[]): Generator<Problem> {
  const causes = [...(rates?.cluster.errors ?? [])].filter(([, rate]) => rate > 0).sort(([, a], [, b]) => b - a);
  // A failing version has its own reason.
  const isExplained = deployments.some((one) => one.isFailing) && causes.every(([cause]) => cause === "plugin_fault");
  if (!rates || !causes.length || isExplained) return;
  const share = Math.min(1, rates.cluster.failures / rates.cluster.total);
  if (share <= FAILURE_SHARE) return;
  const detail = `Causes: ${some(causes.map(([cause]) => cause.replaceAll("_", " ")))}.`;
  yield { tone: "warn", title: `${percent(share)} of the latest requests failed`, detail, link: link(["shards"]) };
}

/** `error` is that of the latest reading. An earlier view then says nothing about the present. */
export function verdict({ view, error }: { view?: View; error?: Error }): {
  tone: "good" | "warn" | "bad";
  word: string;
} {
  if (error || !view) return { tone: "bad", word: hasCode(error, "not_ready") ? "Not ready" : "No contact" };
  const tone = view.problems[0]?.tone;
  if (tone === "bad")
    return { tone, word: view.cluster.shards.every(cannotServe) ? "Unavailable" : "Partly unavailable" };
  return tone === "warn" ? { tone, word: "Degraded" } : { tone: "good", word: "Healthy" };
}
