/**
 * The client of a run's epilogues (run/epilogue.ts). The run's other clients are unsuitable: they
 * may have been killed, may equivocate, or may already have too many pending calls.
 */

import { CALL_TIMEOUT_MS_MAX } from "../../../wire/messages/message.ts"
import type { CallChoice } from "../../invariants/simCall.ts"
import { makeCallSpec } from "./randomCalls.ts"
import { SimClient, type SimClientOptions } from "./simClient.ts"

type ProbeContext = Pick<
  SimClientOptions,
  "endpoint" | "epochs" | "limits" | "random" | "signs" | "history" | "nextNumber"
>

/**
 * Connects a new, correct client to the members that the group has at the end of the run.
 *
 * @returns a function that makes a call, and retries it until a handler has answered it
 */
export const connectProbe = (parts: ProbeContext) => {
  const { endpoint, epochs, limits } = parts
  const { plan, world } = epochs.at(-1)!
  const client = new SimClient({
    ...parts,
    firstEpoch: plan,
    skewMs: 0,
    trustsFaulty: false,
    mustProgress: true,
    duplicates: 0,
    makeWorkload: () => ({ start: () => {}, done: true })
  })
  for (const node of plan.system.members) world.network.join(endpoint, node)
  const call = (choice: CallChoice, answered: () => void): void => {
    const { method, body } = choice
    const request = body.slice()
    client.call<Uint8Array, unknown>(
      {
        ...makeCallSpec(choice, client),
        body: () => request,
        timeoutMs: CALL_TIMEOUT_MS_MAX,
        done: (result) => {
          if (result.ok || result.code === "handler_failed") answered()
          else world.time.after(limits.retryMsMin, () => call(choice, answered))
        }
      },
      { method, consistent: true, mustComplete: false }
    )
  }
  return call
}
