import { Cancelled, Conflict, StepRefused, StepUnknown, days, hours } from "raftkv-plugin";
import type { Cx, Int, QueryCx, Run, WebhookRequest, Workflow } from "raftkv-plugin";

class SoldOut extends Conflict {}

export class Hotel {
  private rooms: Int = 1;

  /** @message */
  reserve(cx: Cx): Date {
    if (this.rooms === 0) throw new SoldOut(`${cx.key} is full`);
    this.rooms--;
    return new Date(0);
  }

  /** @message */
  release(cx: Cx): void {
    this.rooms++;
  }

  free(): Int {
    return this.rooms;
  }

  brochure(): string {
    return "x".repeat(1000).repeat(2100);
  }

  /** @webhook */
  echo(cx: Cx, request: WebhookRequest): unknown {
    cx.start("count", Hotel.count);
    return [request.name, request.headers["x-event"], [...request.body], cx.user, cx.caller];
  }

  static async count(wf: Workflow): Promise<Int> {
    return wf.to(Hotel, wf.key).free();
  }
}

export const types = { Hotel };

async function reserve(wf: Workflow, hotel: string): Promise<string> {
  await wf.to(Hotel, hotel).reserve();
  return hotel;
}

export default class Trip {
  private notes: unknown[] = [];

  /** Books hotels. @web */
  book(cx: Cx, hotels: string[], status: Int): void {
    cx.start("book", Trip.booking, hotels, status);
  }

  /** @webhook */
  confirmed(cx: Cx, request: WebhookRequest): boolean {
    return cx.signal("book", "confirmed", request.json());
  }

  /** @web */
  whoami(cx: QueryCx): unknown {
    return [cx.requireUser(), cx.caller];
  }

  begin(cx: Cx, ways: string[]): void {
    for (const how of ways) cx.start(how, Trip.probe, how, 0);
  }

  vote(cx: Cx, run: string, votes: Int[]): void {
    for (const vote of votes) cx.signal(run, "vote", vote);
  }

  stop(cx: Cx, run: string): boolean {
    return cx.cancel(run);
  }

  note(cx: Cx, note: unknown): void {
    this.notes.push(note);
  }

  progress(cx: QueryCx, run: string): Run | undefined {
    return cx.run(run);
  }

  remove(cx: Cx): void {
    cx.delete();
  }

  static async booking(wf: Workflow, hotels: string[], status: Int): Promise<{ paid: string; at: Date | undefined }> {
    const held: string[] = [];
    try {
      for (const hotel of hotels) held.push(await reserve(wf, hotel));
      const paid = (await wf.http("bank").header("x-trip", wf.key).post(`/${status}`, held)).text();
      const confirmed = await Promise.race([wf.signal<{ at: Date }>("confirmed"), wf.sleep(days(3))]);
      return { paid, at: confirmed ? new Date(confirmed.at.getTime()) : undefined };
    } catch (error) {
      wf.ignoreCancel();
      if (error instanceof StepRefused || error instanceof Cancelled)
        await Promise.all(held.map((hotel) => wf.to(Hotel, hotel).release()));
      throw error;
    }
  }

  static async probe(wf: Workflow, how: string, round: Int): Promise<unknown> {
    const vote = (): Promise<Int> => wf.signal<Int>("vote");
    switch (how) {
      case "draws": {
        const drawn = [];
        for (const turn of [1, 2]) {
          console.log("turn", turn);
          drawn.push([Date.now(), Math.random(), crypto.randomUUID(), ...crypto.getRandomValues(new Uint32Array(1))]);
          await wf.to(Trip, wf.key).note(drawn.at(-1));
          await wf.sleep(hours(1));
        }
        return drawn;
      }
      case "losers": {
        const again = vote();
        await Promise.race([again, vote(), vote().then(String), Promise.all([vote(), vote()]), wf.sleep(hours(1))]);
        await wf.sleep(hours(1));
        return [await vote(), await again];
      }
      case "late": {
        const both = [reserve(wf, how), reserve(wf, how)];
        await wf.sleep(hours(1));
        return (await Promise.allSettled(both)).map(({ status }) => status);
      }
      case "answers": {
        const other = wf.keyspace("other");
        const large = wf.to(Hotel, how).brochure();
        return [
          (await wf.to(Hotel, how).reserve()).getTime(),
          await large.catch((error: unknown) => error instanceof StepUnknown),
          await other.to(Hotel, how).free(),
          await other.object<{ free(): Int }>(how, "Hotel").free(),
          [...(await other.bytes(how).send("Hotel.free {}"))],
          Number((await wf.keyspace("default").kv(how).increment(200)).value),
        ];
      }
      case "rounds":
        for (let step = 0; step < 110; step++) await wf.to(Hotel, how).free();
        return round === 1 ? wf.name : wf.restart(how, round + 1);
      case "long":
        for (let step = 0; step < 1100; step++) await wf.to(Hotel, how).free();
        return wf.name;
      case "refusal":
        throw new SoldOut("no trips today");
      case "stalled":
        return new Promise(() => undefined);
      default:
        await wf.sleep(0);
        throw new RangeError(`no way ${how}`);
    }
  }
}
