import type { CallResult } from "../../client/callTypes.ts"
import type { Policy } from "../../quorum/Policy.ts"
import type { MethodSpec } from "../../server/engine/types/protocol.ts"
import { formatCode } from "../../wire/status.ts"
import type { Endpoint } from "../simulator/network/endpoints.ts"
import type { CallKey } from "./callKey.ts"

/** A call that clients may make. */
export interface CallChoice {
  readonly method: MethodSpec
  /** The encoded request. */
  readonly body: Uint8Array
  /** Defaults to the policy of a production client. */
  readonly policy?: Policy<any, unknown>
  /** Decodes a reply for the policy, which otherwise receives the bytes. */
  readonly decode?: (body: Uint8Array) => any
}

/** A simulated call, from its client's perspective. */
export interface SimCall {
  /** The call's number within the run, starting at 1. */
  readonly number: number
  readonly client: Endpoint
  readonly method: MethodSpec
  /** Whether the client sends the same request to every node. */
  readonly consistent: boolean
  /** Lets another client repeat a multiparty call. */
  readonly choice?: CallChoice | undefined
  /** Absent until the call is sent. */
  key: CallKey | undefined
  /** Whether the run fails if the call never succeeds. False if the client may give up on it. */
  mustComplete: boolean
  result: CallResult<unknown> | undefined
  readonly calledMs: number
  endedMs: number
}

/** Formats the reply counts of a failed call, and its outcome on each node. */
export const formatCallFailure = (result: Extract<CallResult<never>, { ok: false }>): string => {
  const outcomes = result.outcomes.map(({ node, outcome, code, detail, status }) =>
    [`node ${node} ${outcome}`, code && formatCode(code, status), detail && `(${detail})`]
      .filter(Boolean)
      .join(" ")
  )
  return `(${result.received} of ${result.needed} replies; ${outcomes.join(", ")})`
}
