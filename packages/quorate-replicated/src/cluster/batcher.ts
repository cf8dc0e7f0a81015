/** Coalesces concurrent calls into batches. */

/** The maximum size of a batch. A larger item is sent alone. */
const BATCH_BYTES_MAX = 262_144

interface QueuedItem<Part, Answer> {
  readonly part: Part
  readonly bytes: number
  readonly resolve: (answer: Answer) => void
  readonly reject: (reason: unknown) => void
}

/**
 * Returns a function that sends items in order, batching those from one turn of the event loop.
 * Most of a message's cost is fixed, so fifty items cost little more than one.
 * @param send returns one response per item
 * @param inFlightMax the maximum number of batches in flight. Later items wait for the next batch.
 */
export const makeBatcher = <Part, Answer>(
  send: (parts: ReadonlyArray<Part>) => Promise<ReadonlyArray<Answer>>,
  inFlightMax = Number.POSITIVE_INFINITY
): ((part: Part, bytes: number) => Promise<Answer>) => {
  const queue: Array<QueuedItem<Part, Answer>> = []
  let inFlight = 0
  const done = (): void => {
    inFlight--
    flush()
  }
  const flush = (): void => {
    while (inFlight < inFlightMax && queue.length > 0) {
      let count = 1
      let { bytes } = queue[0]!
      while (count < queue.length && bytes + queue[count]!.bytes <= BATCH_BYTES_MAX)
        bytes += queue[count++]!.bytes
      const batch = queue.splice(0, count)
      inFlight++
      send(batch.map(({ part }) => part)).then(
        (responses) => {
          for (const [at, { resolve }] of batch.entries()) resolve(responses[at]!)
          done()
        },
        (reason) => {
          for (const { reject } of batch) reject(reason)
          done()
        }
      )
    }
  }
  return (part, bytes) =>
    new Promise((resolve, reject) => {
      if (queue.push({ part, bytes, resolve, reject }) === 1) setImmediate(flush)
    })
}
