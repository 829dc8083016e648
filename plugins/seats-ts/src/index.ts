// Seat booking as objects: a seat is held for a while, and then confirmed or released.

import { Conflict, type Cx, Forbidden, NotFound, type Options, Table, type Uint32, type Uuid } from "raftkv-plugin";
import * as z from "zod";

/** The types are checked without it. This says which of their values make sense. */
const Hold = z.object({ seat: z.string().min(1).max(100), who: z.string().max(200) });
// zod prepares a schema when it is first used. Here that happens once, and in a method it would in each call.
Hold.parse({ seat: "A1", who: "" });

interface Seat {
  who: string;
  token: Uuid;
  is_sold: boolean;
}

/** What watchers of a show see. */
type Change =
  { type: "held"; seat: string; until: Date } | { type: "sold"; seat: string } | { type: "released"; seat: string };

/** Another guest holds the seat, or has bought it. */
class Taken extends Conflict {}
/** The hold has timed out, or never existed. */
class NotHeld extends NotFound {}
/** The token is not that of the hold. */
class WrongToken extends Forbidden {}

/** One show. */
export default class Show {
  static options: Options = { storedAs: { soldSeats: "sold" } };

  private soldSeats: Uint32 = 0;
  private seats = new Table<string, Seat>();

  /** Holds a seat for `seconds`, 300 by default, and returns the token that confirms it. */
  hold(cx: Cx<Change>, seat: string, who: string, seconds: Uint32 = 300): Uuid {
    Hold.parse({ seat, who });
    if (this.seats.has(seat)) throw new Taken(`${seat} is taken`);
    const token = crypto.randomUUID();
    const until = new Date(Date.now() + seconds * 1000);
    this.seats.set(seat, { who, token, is_sold: false });
    cx.timer(seat).at(until, this.release, seat);
    cx.emit({ type: "held", seat, until });
    return token;
  }

  /** Buys a held seat. */
  confirm(cx: Cx<Change>, seat: string, token: Uuid): void {
    const held = this.seats.get(seat);
    if (!held || held.is_sold) throw new NotHeld(`${seat} is not held`);
    if (held.token !== token) throw new WrongToken("this is not your hold");
    this.seats.set(seat, { ...held, is_sold: true });
    this.soldSeats += 1;
    cx.timer(seat).cancel();
    console.log(`${seat} of ${cx.key} is sold to ${held.who}`);
    cx.emit({ type: "sold", seat });
  }

  private release(cx: Cx<Change>, seat: string): void {
    this.seats.delete(seat);
    cx.emit({ type: "released", seat });
  }

  /** The seats that are held or sold, in order. */
  taken(): string[] {
    return [...this.seats.keys()];
  }

  /** The guest who holds a seat, or has bought it. */
  guest(seat: string): string | undefined {
    return this.seats.get(seat)?.who;
  }

  /** The number of seats that are sold. */
  sold(): Uint32 {
    return this.soldSeats;
  }

  /** Removes the show with all its bookings. */
  cancel(cx: Cx): void {
    cx.delete();
  }
}
