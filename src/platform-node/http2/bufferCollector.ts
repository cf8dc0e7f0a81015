/**
 * Frees dead network buffers with a minor garbage collection before they cause a full collection.
 *
 * V8 starts a minor collection when its young generation is full, which does not count the contents
 * of `ArrayBuffer`s. It starts a full collection when those contents have grown by 64 MiB, or by a
 * fraction of the heap's size, which is only about 5 MiB in a small process. With large messages,
 * that always happens first, so every collection would be a full collection.
 */
import { getHeapStatistics, setFlagsFromString } from "node:v8"
import { runInNewContext } from "node:vm"

/** The amount of traffic between two checks of the heap. */
const CHECK_BYTES = 2 ** 18
/** The growth that triggers a collection. The rest of V8's 64 MiB is left for surviving buffers. */
const GROWTH_BYTES_MAX = 24 * 2 ** 20
/** The growth that triggers a collection in a small heap, as a share of that heap. */
const GROWTH_SHARE_MAX = 1 / 4

type Collect = (options: { readonly type: "minor" }) => void

let uncheckedBytes = 0
/** The least external memory that has been observed since the last requested collection. */
let lowestBytes = Number.POSITIVE_INFINITY
let collect: Collect | undefined

/** Records the size of a large frame that was sent or received, and may run a minor collection. */
export const recordLargeFrame = (bytes: number): void => {
  uncheckedBytes += bytes
  if (uncheckedBytes < CHECK_BYTES) return
  uncheckedBytes = 0
  const { external_memory: externalBytes, used_heap_size: heapBytes } = getHeapStatistics()
  lowestBytes = Math.min(lowestBytes, externalBytes)
  const growthBytesMax = Math.min(GROWTH_BYTES_MAX, GROWTH_SHARE_MAX * heapBytes)
  if (externalBytes - lowestBytes < growthBytesMax) return
  lowestBytes = externalBytes
  collect ??= findCollector() ?? exposeCollector() ?? (() => {})
  collect({ type: "minor" })
}

const findCollector = (): Collect | undefined => runInNewContext("globalThis.gc")

/** The flag affects only new contexts, and is reset so that the application cannot observe it. */
const exposeCollector = (): Collect | undefined => {
  try {
    setFlagsFromString("--expose-gc")
    const found = findCollector()
    setFlagsFromString("--no-expose-gc")
    return found
  } catch {
    // Other runtimes do not implement V8's flags.
    return undefined
  }
}
