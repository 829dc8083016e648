/** The errors with which a workflow's steps reject. */

import { Untraced } from "../errors.js";
import type { HttpResponse } from "../messages/types.js";

/** The step certainly had no effect. */
export class StepRefused extends Untraced {
  override readonly name = "StepRefused";

  constructor(
    /** The error's name, such as `sold_out`, or `http_error`. */
    readonly code: string,
    /** The HTTP status of the error's kind, or the endpoint's. */
    readonly status: number,
    message: string,
    /** Set if an endpoint refused. */
    readonly response?: HttpResponse,
  ) {
    super(message);
  }
}

/** The step may have had an effect. */
export class StepUnknown extends Untraced {
  override readonly name = "StepUnknown";
  /** The endpoint's last response, if it gave one. */
  declare readonly response?: HttpResponse | undefined;
}

/** The run was cancelled, and this step had no effect. From now on only clean-up begins steps. */
export class Cancelled extends Untraced {
  override readonly name = "Cancelled";
}

/** Unwinds the code around `wf.restart`. No `catch` of the author sees it, and like a cancellation it is no failure. */
export class Restart extends Cancelled {
  constructor() {
    super("the run restarts");
  }
}
