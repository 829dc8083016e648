import { type Cx, type Int, type Options, Table } from "raftkv-plugin";

interface Player {
  score: Int;
  team?: "red" | "blue";
  at: Date;
}

function names(rows: [string, unknown][]): string {
  return rows.map(([name]) => name).join(" ");
}

/** An indexed table is still a table. */
function enter(players: Table<string, Player>, name: string, player: Player): void {
  players.set(name, player);
}

/** A table is also one of a wider type. */
export function widen(players: Table<string, Player>): Table<string, unknown> {
  return players;
}

export default class Board {
  static options: Options = { layout: 1 };
  players = new Table<string, Player>().index("score").index("best", ["team", "score", "-at"]);
  visits = new Table<[string, number], Date>().index("value");

  fill(_cx: Cx, from: Int, to: Int): void {
    for (let id = from; id < to; id++) enter(this.players, `p${String(id)}`, { score: id, at: new Date() });
  }

  enter(_cx: Cx, name: string, player: Player): void {
    enter(this.players, name, player);
    this.visits.set([name, player.score], player.at);
  }

  // The methods from here on read indexes.

  top(count: number): string {
    return names(this.players.by.score.top(count));
  }

  rank(name: string): number | undefined {
    return this.players.by.score.rank(name);
  }

  /** Edits a row that an index has given. */
  promoteLast(_cx: Cx): (number | undefined)[] {
    return this.players.by.score.range({ limit: 1 }).map(([name, player]) => {
      player.score += 1_000_000;
      return this.players.by.score.rank(name);
    });
  }

  /** Copies the leader of another board into this one, by two messages. */
  invite(cx: Cx, from: string): void {
    cx.to(Board, from).sendLeader(cx.key);
  }

  sendLeader(cx: Cx, to: string): void {
    for (const [name, player] of this.players.by.score.top(1)) cx.to(Board, to).enter(name, player);
  }

  samples(): unknown[] {
    const { score, best } = this.players.by;
    return [
      names(score.range({ gt: 1, lte: 5 })),
      names(score.range({ reverse: true, offset: 1, limit: 2 })),
      names(best.get("red", { reverse: true })),
      names(best.get(["red", 5])),
      [best.count(), score.count({ gte: 5 }), score.count({ gt: 9, lt: 2 })],
      this.visits.by.value.range({ lt: new Date(2000) }).map(([key]) => key),
    ];
  }

  protected mistakes(): void {
    // @ts-expect-error A score is a number.
    this.players.by.score.get("5");
    // @ts-expect-error The team comes first.
    this.players.by.best.get([5]);
    // @ts-expect-error There is no such member.
    this.players.index("points");
  }
}
