import { type Player, objects } from "raftkv-stub";

import { client, keyspace } from "./session.js";

const board = objects(client, keyspace).at("main");
const live = objects(client, keyspace).live("main");

const show = (selector: string, ...parts: (string | Node)[]) => document.querySelector(selector)!.replaceChildren(...parts);
const report = (error: Error, hasEnded = false) =>
  hasEnded ? show("#mine", `${error.message}. Reload the page.`) : show("output", error.message);

function rowOf({ name, score }: Player, _: number, players: Player[]): HTMLElement {
  const row = document.createElement("li");
  row.value = players.findIndex((player) => player.score === score) + 1;
  row.append(`${name}: ${score}`);
  return row;
}

live.top({ limit: 10 }, (players) => show("ol", ...players.map(rowOf)), report);
live.mine({}, (mine) => show("#mine", mine ? `Your best is ${mine.score}, in place ${mine.place}.` : ""), report);

const button = document.querySelector("button")!;
button.onclick = () => board.play().then((score) => show("output", `You scored ${score}.`), report);
button.disabled = false;
