/** Notices endpoints that lead to different clusters, such as one and its restored copy. */

/** Asks each endpoint for its cluster's id until it has answered, and warns once. */
export class Agreement {
  readonly #unknown: Set<URL>;
  readonly #clusters = new Map<string, URL>();
  #serving: URL | undefined;

  constructor(
    endpoints: readonly URL[],
    readonly ask: (endpoint: URL, answer: (cluster: string) => void) => void,
  ) {
    this.#unknown = new Set(endpoints.length > 1 ? endpoints : []);
  }

  /** Called for each answer. The endpoints are asked after the first, and after a failover. */
  servedBy(serving: URL): void {
    if (serving === this.#serving) return;
    this.#serving = serving;
    for (const endpoint of this.#unknown) this.ask(endpoint, (cluster) => this.#note(endpoint, cluster));
  }

  #note(endpoint: URL, cluster: string): void {
    if (!this.#unknown.delete(endpoint) || this.#clusters.set(cluster, endpoint).size === 1) return;
    this.#unknown.clear();
    const each = [...this.#clusters].map(([id, { host }]) => `${JSON.stringify(id)} at ${host}`);
    console.warn(
      `raftkv: the endpoints lead to different clusters (${each.join("; ")}); ` +
        "a failover changes which is used, so remove the endpoints of one",
    );
  }
}
