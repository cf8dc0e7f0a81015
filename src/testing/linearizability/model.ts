/** The sequential specifications against which histories are checked. */
import type { Operation } from "./operation.ts"

/**
 * The sequential specification of an object: how it behaves when operations run one at a time.
 * `Models` provides specifications of a register, a map, a queue and a lock.
 *
 * @typeParam S the object's state, which must be plain data
 * @example
 * ```ts
 * import type { Model } from "quorate/testing"
 *
 * const counter: Model<number> = {
 *   initial: 0,
 *   operations: {
 *     add: (total, amount: number) => ({ state: total + amount, output: total + amount }),
 *     get: (total) => ({ state: total, output: total })
 *   },
 *   isRead: ({ name }) => name === "get"
 * }
 * ```
 */
export interface Model<S = any> {
  /** The state before the first operation. */
  readonly initial: S
  /** The transition function of each operation, by operation name. */
  readonly operations: { readonly [name: string]: ModelStep<S> }
  /**
   * Returns the independent part of the object that an operation accesses, such as a map key. Each
   * partition starts from `initial` and is checked separately, which is much faster.
   * @defaultValue the whole object is one partition
   */
  readonly partitionKey?: (operation: Operation<any>) => unknown
  /**
   * Returns true for an operation that never changes the state. This hint speeds up the search when
   * many reads overlap.
   * @defaultValue no operation is treated as a read
   */
  readonly isRead?: (operation: Operation<any>) => boolean
}

/**
 * Applies one operation to a model's state. It must be pure, and must not mutate `state`.
 * @inline
 */
export type ModelStep<S = any> = (state: S, input: any, operation: Operation<any>) => StepResult<S>

/**
 * The result of a {@link ModelStep}. States and outputs are plain data, compared structurally.
 * @inline
 */
export interface StepResult<S = any> {
  /** The state after the operation. */
  readonly state: S
  /**
   * The output that the client must observe. If this property is absent, any output is accepted.
   */
  readonly output?: unknown
}
