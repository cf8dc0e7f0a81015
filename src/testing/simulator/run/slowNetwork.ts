/**
 * Liveness under partial synchrony: messages are timely, but take longer than the protocol's base
 * timeout. A protocol whose timeouts do not grow then replaces one leader after another. The other
 * liveness checks miss this, because the network is fast once the faults have ended.
 *
 * @source Dwork, Lynch and Stockmeyer, Consensus in the presence of partial synchrony, JACM 1988
 */
import { Epilogue, type EpilogueOptions, STALLED_MS, type Steps } from "./epilogue.ts"

/** The time for a call, in message delays. Timeouts that grow linearly need many attempts. */
const DELAYS_MAX = 400
/** Quorate's links give up on a handshake that takes much longer. */
const DELAY_MS_MAX = 2_000

export interface SlowNetworkOptions extends EpilogueOptions {
  /** The longest of the protocol's timeouts before any backoff. */
  readonly timeoutMs: number
  /** The longest delay that the protocol and the links tolerate. */
  readonly delayMsMax: number
}

export class SlowNetworkCheck extends Epilogue<SlowNetworkOptions> {
  protected *check(): Steps {
    const { random, epoch, timeoutMs, delayMsMax } = this.options
    // A protocol may count several ticks of its timer as one timeout.
    const delayMs = Math.min(
      timeoutMs * random.pick([2, 4, 8]),
      Math.ceil(delayMsMax),
      DELAY_MS_MAX
    )
    const durationMs = Math.max(STALLED_MS, DELAYS_MAX * delayMs)
    const detail = `messages between nodes take ${delayMs} ms from now on`
    this.note("slowNetwork", detail)
    this.delayLinks(delayMs, durationMs)
    const isAnswered = yield* this.request(durationMs)
    this.delayLinks(0, 0)
    // Blame the delay only if a call completes without it. Some calls wait for another client.
    if (isAnswered || !(yield* this.request(STALLED_MS))) return
    const stall =
      `no call completed in ${durationMs} ms while messages took ${delayMs} ms; let ` +
      "the timeouts grow, or declare the bound that the protocol needs in requires.delayMsMax"
    epoch.checkers.fail({ property: "liveness", detail: stall })
  }
}
