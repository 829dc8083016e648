/** Asks the class's `validateConfig` about a configuration. */

import { failureOf } from "./errors.js";
import { host } from "./host.js";
import type { Options } from "./steps.js";

/** The reason for a refusal. Other exceptions reach the engine, which refuses with their place in the source. */
export function configProblem(options: Options, config: string): string | undefined {
  try {
    const verdict = options.validateConfig?.(config);
    host.runJobs();
    return verdict === false ? "`validateConfig` returned false" : undefined;
  } catch (thrown) {
    const failure = failureOf(thrown, []);
    if (!failure) throw thrown;
    return failure[1].replace(/^invalid: /, "");
  }
}
