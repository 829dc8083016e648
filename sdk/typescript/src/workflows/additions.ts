/**
 * The members that `Workflow` has with `"raftkv": { "workflows": 2 }`. In such a project `raft-kv-plugin` has its copy
 * of `index.ts` import this file, so the build, the tests and an editor all see them.
 */

export {};

declare module "./types.js" {
  interface Workflow {
    /**
     * Waits for the signal's next value, for a delay in milliseconds or until a time. It gives `undefined` after the
     * timeout, and then takes no later value. A signal without a value gives `true`.
     */
    signal<Value = void>(
      name: string,
      options: { timeout: number | Date },
    ): Promise<([Value] extends [void] ? true : Value) | undefined>;
    /** Calls the handler with every value of this signal, whatever the workflow is awaiting. */
    onSignal<Value = void>(name: string, handler: (value: Value) => unknown): void;
    /** Waits until the condition holds. It gives false after the timeout, a delay in milliseconds or a time. */
    until(condition: () => boolean, timeout?: number | Date): Promise<boolean>;
    /** Runs steps that a cancellation must not separate. A cancellation waits until they have ended. */
    shield<Result>(work: () => Promise<Result>): Promise<Result>;
    /**
     * Starts a workflow of any class of this plugin as a run of that class, and gives its result. The run has this
     * run's key, unless another is given. Its failure rejects with `StepRefused` or `StepUnknown`.
     */
    child<A extends unknown[], Result>(
      run: string | { key: string; name: string },
      workflow: (wf: Workflow, ...values: A) => Promise<Result>,
      ...values: NoInfer<A>
    ): Promise<Result>;
  }
}
