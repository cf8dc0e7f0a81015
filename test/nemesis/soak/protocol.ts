/** The soak test's reliable broadcast protocol, in which each node counts its deliveries. */
import { Effect } from "effect"
import { ReliableBroadcast } from "../../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"

export { ReliableBroadcast }

/** The payload of warmup calls, which are not counted. */
export const WARMUP_TEXT = "warm"

/** Counts a node's deliveries. Payloads are call numbers, so a bitmap detects duplicates. */
export class DeliveryTracker {
  delivered = 0
  /** The number of duplicate deliveries. */
  duplicates = 0
  private readonly bits: Uint8Array

  constructor(numbers: number) {
    this.bits = new Uint8Array(Math.ceil(numbers / 8))
  }

  note(text: string): void {
    if (text === WARMUP_TEXT) return
    const number = Number(text)
    const bit = 1 << (number & 7)
    const at = number >>> 3
    if ((this.bits[at]! & bit) !== 0) this.duplicates++
    else this.delivered++
    this.bits[at]! |= bit
  }
}

export const makeSoakProtocol = (tracker: DeliveryTracker) =>
  ReliableBroadcast.protocol({
    broadcast: ({ message, forward }) => forward.echo(message),
    echo: {
      agreeOn: (m) => m.text,
      agreed: ({ votes, forward }) => forward.ready({ text: votes.value })
    },
    ready: {
      agreeOn: (m) => m.text,
      agreed: {
        oneCorrect: ({ votes, forward }) => forward.ready({ text: votes.value }),
        quorum: ({ votes, reply }) =>
          Effect.sync(() => {
            tracker.note(votes.value)
            return reply({ text: votes.value })
          })
      }
    }
  })
