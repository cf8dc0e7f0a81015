/**
 * Runs the named queries of a service, which any replica answers without a log entry.
 *
 * Invariant: a query can neither change a replica's state nor block the replica. It runs on a
 * draft, and always under the watchdog, because its client would retry it at every replica.
 */

import { runAtTime } from "./clusterDate.ts"
import { CpuLimitError } from "./cpuLimit.ts"
import { type Failure, hideException, RejectedError, toFailure } from "./errors.ts"
import { encodeState } from "./internal/pure.ts"
import type { CommandRequest, ServiceReplica } from "./replica.ts"
import type { ReadOptions } from "./signals.ts"
import { runInBox } from "./state/draft.ts"
import { diffStates } from "./state/patches.ts"
import { checkChanges, InvalidStateError, TooLargeError } from "./state/validState.ts"
import { ENTRY_BYTES_MAX, flushPatches } from "./stateMachine.ts"
import { checkCaller, getQuery, invoke, makeInputReader, type Versions } from "./versions.ts"

export type QueryRequest = Versions & Pick<CommandRequest, "name" | "input" | "traceparent">

/**
 * Runs a query on a state that reflects every command that was acknowledged before the call.
 *
 * @returns the encoded result, or the failure in its wire form
 * @throws OutcomeUnknownError if no quorum responds in time
 */
export const runQuery = async <State>(
  replica: ServiceReplica<State>,
  request: QueryRequest,
  options?: ReadOptions
): Promise<{ result: Uint8Array; failure?: never } | { failure: Failure }> => {
  await replica.confirmRead(options)
  const { name } = request
  const { activeProgram: program, version, now, machine } = replica
  const before = flushPatches(machine)
  try {
    replica.checkVersion()
    checkCaller(request, version)
    const query = getQuery(program, name)
    const readInput = makeInputReader(query, { ...request, isValidated: false })
    const run = () => {
      const { box, result } = runInBox(before, (draft) =>
        invoke(program, query, draft, readInput())
      )
      // Reading a table's entry can copy its page, so a new box need not differ.
      if (diffStates(before, box).length > 0)
        throw new InvalidStateError(`query "${name}" tried to change the state`)
      checkChanges([], result, ENTRY_BYTES_MAX)
      return result
    }
    const guarded = () => {
      const bytes = encodeState(runAtTime(now, () => replica.guard(name, run, true)))
      if (bytes.length <= ENTRY_BYTES_MAX) return bytes
      throw new TooLargeError(`${bytes.length} bytes`, ENTRY_BYTES_MAX)
    }
    return { result: replica.observe(request, guarded) }
  } catch (thrown) {
    return {
      failure: toFailure(hideException("query", name, rephrase(name, thrown), replica.warn))
    }
  }
}

/** Replaces the errors whose messages are about commands. */
const rephrase = (name: string, thrown: unknown): unknown => {
  const isTooSlow = thrown instanceof CpuLimitError
  if (!(isTooSlow || thrown instanceof TooLargeError)) return thrown
  const limit = isTooSlow ? "its CPU time limit" : `the limit of ${ENTRY_BYTES_MAX} bytes`
  const message = `query "${name}" exceeded ${limit}; read the data in smaller pages`
  return new RejectedError(message, thrown.statusCode)
}
