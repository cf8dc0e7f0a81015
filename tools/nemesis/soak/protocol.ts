/** Reliable broadcast whose nodes deliver each text to their own program, which counts it. */
import {
  MessageSchema,
  ReliableBroadcast
} from "../../../examples/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"

export { ReliableBroadcast }

/** The text of calls that are not counted. */
export const WARMUP_TEXT = "warm"

/** Counts the texts that a node has delivered, with a bit for each number. */
export class DeliveryTracker {
  delivered = 0
  /** Texts that were delivered again. */
  again = 0
  private readonly bits: Uint8Array

  constructor(numbers: number) {
    this.bits = new Uint8Array(Math.ceil(numbers / 8))
  }

  note(text: string): void {
    if (text === WARMUP_TEXT) return
    const number = Number(text)
    const bit = 1 << (number & 7)
    const at = number >>> 3
    if ((this.bits[at]! & bit) !== 0) this.again++
    else this.delivered++
    this.bits[at]! |= bit
  }
}

export const makeSoakProtocol = (ledger: DeliveryTracker) =>
  ReliableBroadcast.protocol(
    { deliver: { message: MessageSchema, to: ({ text }) => ledger.note(text) } },
    {
      broadcast: ({ message, forward }) => forward.echo(message),
      echo: {
        agreeOn: (m) => m.text,
        agreed: ({ votes, forward }) => forward.ready({ text: votes.value })
      },
      ready: {
        agreeOn: (m) => m.text,
        agreed: {
          oneCorrect: ({ votes, forward }) => forward.ready({ text: votes.value }),
          quorum: ({ votes, reply, deliver }) => [
            reply({ text: votes.value }),
            deliver({ text: votes.value })
          ]
        }
      }
    }
  )
