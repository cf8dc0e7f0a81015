/**
 * Keeps the outcomes of the calls that have an idempotency key, in the replicated state.
 *
 * A key belongs to one client key and one method. In a Byzantine group, a replica could otherwise
 * use a key that it has seen before its owner's call is ordered.
 *
 * @source Jena and Dalal, The Idempotency-Key HTTP Header Field, IETF draft
 */
import type { Invocation } from "../../../gen/quorate/v1/invocation_pb.ts"
import { bytesEqual, toHex } from "../../base/bytes.ts"
import { sha256 } from "../../base/sha256.ts"
import { encodeState } from "../../state/stateCodec.ts"
import type { State } from "./state.ts"
import { listDue, TIME_LENGTH, toTimeKey } from "./transaction.ts"

/** Ten minutes, plus a margin for the errors of the outcomes' clock. */
const KEPT_MS = 630_000
/** The smallest and the largest step of that clock. */
const STEP_MS = { min: 1_000, max: 5_000 }
/** A smaller step back may be a Byzantine leader's, so the clock waits for the time to return. */
const SKEW_MS_MAX = 30_000
/** The outcomes that one call deletes, so that no call is slow. */
const FORGOTTEN_MAX = 16
/** The encoded size of an outcome's two entries, apart from its content. */
const OUTCOME_BYTES = 100
/** A full state still takes this many bytes of outcomes, so that keyed calls can free space. */
const RESERVE_BYTES = 1_048_576

/** Identifies a call with an idempotency key. Hashes make its size independent of the call's. */
export class KeyedCall {
  private readonly name: string
  private readonly digest: Uint8Array

  constructor(clientKey: Uint8Array, { method, request, idempotencyKey }: Invocation) {
    this.name = toHex(sha256(encodeState([clientKey, method, idempotencyKey]))).slice(0, 32)
    this.digest = new Uint8Array(sha256(request).subarray(0, 8))
  }

  /** Returns the outcome of the first call with this key, unless it had a different request. */
  findOutcome(state: State): Uint8Array | "conflict" | undefined {
    const kept = state["~outcomes"].get(this.name)
    return kept && (bytesEqual(kept[0], this.digest) ? kept[1] : "conflict")
  }

  /** Call it in a transaction. */
  keepOutcome(state: State, content: Uint8Array, timeMs: number): void {
    if (state["~outcomes"].size === 0) state["~steppedMs"] = timeMs
    state["~outcomes"].set(this.name, [this.digest, new Uint8Array(content)])
    state["~outcomeTimes"].set(toTimeKey(state["~clockMs"] + KEPT_MS, this.name), 0)
    state["~outcomeBytes"] += OUTCOME_BYTES + content.length
  }
}

/**
 * Outcomes may take as many bytes as remain free. A client whose calls the service rejects can then
 * never fill the state with them.
 */
export const hasRoomForOutcome = (state: State, freeBytes: number): boolean =>
  state["~outcomeBytes"] < Math.max(freeBytes, RESERVE_BYTES)

const isStepDue = ({ "~steppedMs": steppedMs }: State, timeMs: number): boolean =>
  timeMs >= steppedMs + STEP_MS.min || timeMs < steppedMs - SKEW_MS_MAX

/** Returns true if {@link ageOutcomes} has anything to do. */
export const mustAgeOutcomes = (state: State, timeMs: number): boolean => {
  if (state["~outcomes"].size === 0) return false
  return (
    isStepDue(state, timeMs) || !listDue(state["~outcomeTimes"], state["~clockMs"], 1).next().done
  )
}

/**
 * Forgets old outcomes. Their clock takes only small steps, so that a jump of the agreed time
 * cannot make a retry execute again. Call it in a transaction.
 *
 * @param freeBytes lets the clock keep up with a long pause, if outcomes leave no room for others
 */
export const ageOutcomes = (state: State, timeMs: number, freeBytes: number): void => {
  if (state["~outcomes"].size === 0) return
  if (isStepDue(state, timeMs)) {
    const stepMsMax = hasRoomForOutcome(state, freeBytes) ? STEP_MS.max : KEPT_MS
    state["~clockMs"] += Math.min(Math.max(timeMs - state["~steppedMs"], 0), stepMsMax)
    state["~steppedMs"] = timeMs
  }
  for (const [timeKey] of listDue(state["~outcomeTimes"], state["~clockMs"], FORGOTTEN_MAX)) {
    const name = timeKey.slice(TIME_LENGTH)
    state["~outcomeBytes"] -= OUTCOME_BYTES + state["~outcomes"].get(name)![1].length
    state["~outcomes"].delete(name)
    state["~outcomeTimes"].delete(timeKey)
  }
}
