/** The package's entry for browsers: the calls that end users may make, under the same names as in Node.js. */

import { keyspacePath, typeName } from "./checks.js";
import { type ClientOptions, FetchTransport } from "./fetch.js";
import { type AnyMethods, Handles, type Link } from "./handle.js";
import { NO_SHAPES, type Shapes } from "./shapes.js";

export {
  AccessError,
  InvalidArgumentError,
  ObjectError,
  OutcomeUnknownError,
  PluginError,
  RaftKVError,
  UnavailableError,
} from "./errors.js";
export type { ClientOptions } from "./fetch.js";
export type { AnyMethods, LiveQueries } from "./handle.js";
export type { CallOptions, ReadOptions } from "./retry.js";
export type { Shape, Shapes } from "./shapes.js";
export type { OnError, OnResult } from "./subscriber.js";
export type { Token } from "./token.js";

/** The client of one end user. It connects at its first call, and can be shared by a whole page. */
export class Client {
  readonly #transport: FetchTransport;

  /** `endpoints` are the URLs of nodes, in an array or separated by commas. */
  constructor(endpoints: string | readonly string[], options: ClientOptions = {}) {
    this.#transport = new FetchTransport(endpoints, options);
  }

  /** The objects of a keyspace, or of the default one. A generated stub supplies `M` and `E`. */
  objects<M = AnyMethods, E = unknown>(keyspace?: string): Objects<M, E> {
    const root = keyspace === undefined ? "" : keyspacePath(keyspace);
    return new Objects({
      call: (invocation, options) => this.#transport.call(root, invocation, options),
      subscribe: (subscriber) => this.#transport.live.subscribe(root, subscriber),
    });
  }

  /** Ends all calls and subscriptions. */
  close(): void {
    this.#transport.close();
  }
}

/** The objects of a keyspace, with the methods `M`. Stubs also name the events `E`, which end users cannot watch. */
export class Objects<M = AnyMethods, E = unknown> extends Handles<M> {
  readonly #link: Link;
  readonly #type: string | undefined;

  /** @internal */
  constructor(link: Link, shapes = NO_SHAPES, type?: string) {
    super(link, shapes, type);
    this.#link = link;
    this.#type = type;
  }

  /** The objects of another of the plugin's types. */
  ofType<Methods = AnyMethods, Events = unknown>(name: string): Objects<Methods, Events> {
    return new Objects(this.#link, NO_SHAPES, typeName(name));
  }

  /** A view with the types of a generated stub, in which a float is a `number` at any size. */
  typed<Methods, Events = E>(shapes: Shapes): Objects<Methods, Events> {
    return new Objects(this.#link, shapes, this.#type);
  }
}
