/**
 * Delays single messages, including requests, by up to a few timeouts. A partition delays all of a
 * node's messages alike, whereas some bugs need each node to hear from a different quorum, or a
 * leader to replicate one entry but not the next.
 */
import type { Prng } from "../../../base/prng.ts"
import { type Endpoint, formatEndpoint } from "../network/endpoints.ts"
import type { FaultLog } from "./faultLog.ts"

/** A shorter delay is not worth listing in a report. */
const NOTABLE_MS = 20

/**
 * Plans one fault for each direction of each link.
 *
 * @param perMille the probability that a message is late
 * @param listScalesMs returns the upper bounds from which each delay picks one
 * @returns a function that draws the delay of the next message on a link
 */
export const planStragglers = (
  links: ReadonlyArray<readonly [from: Endpoint, to: Endpoint]>,
  perMille: number,
  listScalesMs: () => ReadonlyArray<number>,
  random: Prng,
  log: FaultLog
) => {
  const planned = log.plan(links.map(([from, to]) => ({ from, to, random: random.fork() })))
  return planned.map(({ from, to, random, position }) => {
    const drawDelayMs = (): number => {
      if (!random.chance(perMille)) return 0
      const delayMs = random.below(random.pick(listScalesMs()))
      const what = `a message from ${formatEndpoint(from)} to ${formatEndpoint(to)}`
      if (delayMs >= NOTABLE_MS) log.add(position, "straggle", `${what} was ${delayMs} ms late`)
      return delayMs
    }
    return { from, to, drawDelayMs }
  })
}
