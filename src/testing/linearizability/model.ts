/** What an object does when one client uses it at a time. Histories are checked against it. */
import type { Operation } from "./operation.ts"

export interface Model<S = any> {
  /** The state before the first operation. */
  readonly initial: S
  /** What each operation does, by its name. */
  readonly operations: { readonly [name: string]: ModelStep<S> }
  /**
   * Returns the part of the object that an operation uses, for example a key of a map. Each part
   * has a state of its own, which begins as `initial`, and is checked alone. That is much faster.
   * Default: the object is one part.
   */
  readonly partitionKey?: (operation: Operation<any>) => unknown
  /**
   * True for an operation that changes no state, whatever came before. The search is much faster
   * where many reads overlap. Default: none
   */
  readonly isRead?: (operation: Operation<any>) => boolean
}

/** Runs one operation. Must not change `state`, and must depend on nothing but its arguments. */
export type ModelStep<S = any> = (state: S, input: any, operation: Operation<any>) => StepResult<S>

/** States and answers are plain data, and are compared by content. */
export interface StepResult<S = any> {
  readonly state: S
  /** The answer that the client must get. If the property is absent, any answer is right. */
  readonly output?: unknown
}
