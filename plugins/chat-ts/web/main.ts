import { type Message, objects } from "raftkv-stub";

import { client, keyspace } from "./session.js";

const name = new URLSearchParams(location.search).get("room") || "hall";
const room = objects(client, keyspace).at(name);
const live = objects(client, keyspace).live(name);

const find = (selector: string) => document.querySelector(selector)!;
const input = document.querySelector("input")!;
const button = document.querySelector("button")!;

/** Shows the latest problem, or none. That of an ended subscription stays. */
function report(error?: Error, hasEnded = false): void {
  if (input.disabled) return;
  input.disabled = hasEnded;
  find("#problem").textContent = (error?.message ?? "") + (hasEnded ? ". Reload the page." : "");
}

/** Names and messages become text nodes, never HTML. */
function lineOf({ from, text, at }: Message): HTMLElement {
  const [line, author] = [document.createElement("p"), document.createElement("bdi")];
  line.title = `${from.id}, ${new Date(at).toLocaleString()}`;
  author.append(from.name);
  line.append(author, `: ${text}`);
  return line;
}

function render(messages: Message[]): void {
  const log = find("#messages");
  const isAtEnd = log.scrollHeight - log.scrollTop - log.clientHeight < 20;
  log.replaceChildren(...messages.map(lineOf));
  if (isAtEnd) log.scrollTop = log.scrollHeight;
}

/** The client retries on the other nodes, and the message is added once. */
async function send(): Promise<void> {
  input.readOnly = button.disabled = true;
  try {
    await room.say({ text: input.value });
    input.value = "";
    report();
  } finally {
    input.readOnly = button.disabled = false;
  }
}

find("h1").textContent = name;
live.history({ limit: 50 }, render, report);
live.present({}, (people) => (find("#present").textContent = people.map((one) => one.name).join(", ")), report);

const heartbeat = () => void room.heartbeat().then(() => report(), report);
heartbeat();
setInterval(heartbeat, 10_000);

find("form").addEventListener("submit", (event) => {
  event.preventDefault();
  send().catch(report);
});
button.disabled = false;
