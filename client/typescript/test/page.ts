/** Live queries through generated stubs, for the type checker alone: once for Node.js, and once for browsers. */

import { Client, type LiveQueries } from "raftkv";
import * as awkward from "./awkward.js";
import * as seats from "./seats.js";

export function use(token: () => Promise<string>): (() => void)[] {
  const client = new Client(["https://a.example"], { token });
  const show: LiveQueries<seats.Show> = seats.objects(client, "shows").live("hamlet");
  return [
    show.taken({}, (taken) => taken.join()),
    show.guest(
      { seat: "A7" },
      (guest) => guest?.length,
      (error, hasEnded) => hasEnded && error.code,
    ),
    // @ts-expect-error An argument is missing.
    show.guest({}, () => {}),
    // @ts-expect-error The result is a number.
    show.sold({}, (sold: string) => sold),
    // @ts-expect-error It is a command.
    show.cancel({}, () => {}),
    awkward
      .objects(client)
      .live("k")
      .list({ value: [] }, (list) => list.length),
    client
      .objects()
      .live("k")
      .anything({ at: "all" }, () => {}),
  ];
}
