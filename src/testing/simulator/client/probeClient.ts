/**
 * The client with which the bounded-recovery check (run/recovery.ts) measures latency. The run's
 * other clients are unsuitable, because they may have been killed, may equivocate, or may already
 * have as many pending calls as they are allowed.
 */

import { CALL_TIMEOUT_MS_MAX } from "../../../wire/messages/message.ts"
import { type CallChoice, makeCallSpec } from "./randomCalls.ts"
import { SimClient, type SimClientOptions } from "./simClient.ts"

type ProbeContext = Pick<
  SimClientOptions,
  "endpoint" | "epochs" | "limits" | "random" | "signs" | "history" | "nextNumber"
>

/**
 * Connects a new, correct client to the members that the group has at the end of the run.
 *
 * @returns a function that makes the call and retries it until it succeeds
 */
export const connectProbe = (
  choice: CallChoice,
  parts: ProbeContext
): ((answered: () => void) => void) => {
  const { method, body } = choice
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
  const call = (answered: () => void): void => {
    const request = body.slice()
    client.call<Uint8Array, unknown>(
      {
        ...makeCallSpec(choice, client),
        body: () => request,
        timeoutMs: CALL_TIMEOUT_MS_MAX,
        done: ({ ok }) =>
          ok ? answered() : world.time.after(limits.retryMsMin, () => call(answered))
      },
      { method, consistent: true, mustComplete: false }
    )
  }
  return call
}
