import { Client } from "raftkv";

const user = new URLSearchParams(location.search).get("user") ?? sessionStorage.getItem("user") ?? guestName();
sessionStorage.setItem("user", user);

function guestName(): string {
  return `guest-${Math.floor(Math.random() * 10_000)}`;
}

async function get(path: string): Promise<Response> {
  const response = await fetch(path);
  if (!response.ok) throw new Error(`cannot load ${path}: ${response.status}`);
  return response;
}

/** `dev` signs a token for any name. In production, return the JWT of your sign-in service instead. */
async function token(): Promise<string> {
  return (await get(`/dev/token?user=${encodeURIComponent(user)}`)).text();
}

const config = (await (await get("config.json")).json()) as { nodes: string[]; keyspace: string };

export const client = new Client(config.nodes, { token });
export const { keyspace } = config;
