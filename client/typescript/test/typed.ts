/** Uses of generated stubs, for the type checker alone. */

import type { Client } from "raftkv";
import * as awkward from "./awkward.js";
import * as seats from "./seats.js";

export async function together(client: Client): Promise<[string, string[], Buffer, bigint, boolean]> {
  const shows = seats.objects(client, "shows");
  const results = await client.transact((tx) => [
    tx.object(shows, "a").hold({ seat: "A7", who: "ada" }),
    tx.object(shows, "b").taken(),
    tx.query("c", "sold {}", { expect: "0" }),
  ]);
  const counts: number[] = await client.transact((tx) => ["a", "b"].map((key) => tx.object(shows, key).sold()));
  await client.transact((tx) => [tx.object(client.objects(), "a").anything({ counts })]);
  // @ts-expect-error The arguments are missing.
  await client.transact((tx) => [tx.object(shows, "a").hold()]);
  // @ts-expect-error This call is not the transaction's.
  await client.transact(() => [shows.at("a").cancel()]);
  await client.update(["a"], async ([a]) => (a ? [{ op: "delete", key: "a" }] : []));
  const moved = await client.update(["a"], ([a]) => [
    { op: "put", key: "b", value: a?.value ?? "" },
    { op: "delete", key: "a" },
  ]);
  return [...results, ...moved];
}

export async function use(client: Client, error: unknown): Promise<unknown[]> {
  const shows = seats.objects(client, "shows");
  const show = shows.at("hamlet");
  const token: string = await show.hold({ seat: "A7", who: "ada" });
  const guest: string | null = await show.guest({ seat: "A7" }, { stale: true });
  // @ts-expect-error An argument is missing.
  await show.hold({ seat: "A7" });
  // @ts-expect-error A command is never stale.
  await show.cancel({}, { stale: true });
  // @ts-expect-error Options are no arguments.
  await show.taken({ stale: true });
  // @ts-expect-error Only timers call it.
  await show.release({ seat: "A7" });
  // @ts-expect-error No method declares it.
  seats.isError(error, "sold_out");
  for await (const { data } of await shows.watch()) if (data.type === "held") return [Date.parse(data.until)];

  const odd = awkward.objects(client).at("k");
  await odd.then({ self: "", stale: "", from: "", type: "", str: new Date() });
  await odd.new();
  await odd.edit({ count: (await odd.edit({ count: 1n, coupon: null })) + 1 });
  const wide = await odd.internal({ value: { type: "Fields", type_: 1n } });
  // @ts-expect-error It may be a bigint.
  const narrow: number = wide.type === "Fields" ? wide.type_ : 0;
  return [token, guest, narrow, seats.isError(error, "taken") && error.status];
}
