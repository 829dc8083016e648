// A leaderboard. An index keeps the players in the order of their scores.

import { type Cx, type Int, Invalid, type QueryCx, Table, type Uint32 } from "raftkv-plugin";

interface Player {
  name: string;
  score: Uint32;
}

/** One board, such as that of a level or a week. */
export default class Board {
  private players = new Table<string, Player>().index("score");

  /** Keeps a player's best score. It has no mark, so only your game's server can call it. */
  submit(cx: Cx, player: string, score: Uint32, name: string = player): void {
    if (name === "" || name.length > 100) throw new Invalid("a name has 1 to 100 characters");
    this.players.set(player, { name, score: Math.max(score, this.players.get(player)?.score ?? 0) });
  }

  /** Draws a score for the caller, and returns it. @web */
  play(cx: Cx): Uint32 {
    const { id, claims } = cx.requireUser();
    const score = Math.floor(Math.random() * 1000);
    const name = (typeof claims.name === "string" && claims.name) || id;
    this.submit(cx, id, score, name.slice(0, 100).toWellFormed());
    return score;
  }

  /** The best players, best first. @web */
  top(limit: Uint32 = 10): Player[] {
    if (limit > 100) throw new Invalid("the limit is at most 100");
    return this.players.by.score.top(limit).map(([, player]) => player);
  }

  /** The caller's best score and place. Equal scores share a place. @web */
  mine(cx: QueryCx): { score: Uint32; place: Int } | null {
    const score = this.players.get(cx.requireUser().id)?.score;
    return score === undefined ? null : { score, place: this.players.by.score.count({ gt: score }) + 1 };
  }
}
