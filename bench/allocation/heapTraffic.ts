/** Counts the bytes that a piece of work allocates, using V8's garbage collection statistics. */
import { GCProfiler, type GCProfilerResult } from "node:v8"

/**
 * The Node.js options that {@link measureHeapTraffic} requires. They remove the decisions that V8
 * bases on elapsed time, and are not meant for production or for measuring speed.
 */
export const NODE_FLAGS = [
  "--expose-gc",
  // Background threads would optimize code and free buffers at times that depend on machine load.
  "--single-threaded",
  // Whether an object is promoted depends on the young generation's size, which V8 would adapt.
  "--min-semi-space-size=8",
  "--max-semi-space-size=8",
  // Objects that a full collection promotes are not counted. A large old space delays full
  // collections.
  "--initial-old-space-size=1024",
  // Pretenured objects would reach the old generation without being counted as promoted.
  "--no-allocation-site-pretenuring"
]

/** All values are in bytes. */
export interface HeapTraffic {
  /** The objects that were allocated on the JavaScript heap. */
  readonly allocated: number
  /** The objects that minor collections moved to the old generation. */
  readonly promoted: number
  /** The memory that was allocated outside the heap, which is mostly for `ArrayBuffer`s. */
  readonly external: number
}

type Heap = GCProfilerResult["statistics"][number]["beforeGC"]

const getOldBytes = ({ heapSpaceStatistics }: Heap): number =>
  heapSpaceStatistics
    .filter(({ spaceName }) => spaceName === "old_space" || spaceName === "large_object_space")
    .reduce((sum, { spaceUsedSize }) => sum + spaceUsedSize, 0)

/** Measures everything that this thread allocates until `work` resolves. */
export const measureHeapTraffic = async (work: () => Promise<void>): Promise<HeapTraffic> => {
  const profiler = new GCProfiler()
  profiler.start()
  // The profiler samples the heap only during collections, so a collection marks each end.
  gc!()
  await work()
  gc!({ type: "minor" })
  const { statistics } = profiler.stop()
  let [allocated, promoted, external] = [0, 0, 0]
  for (const [i, { gcType, beforeGC, afterGC }] of statistics.slice(1).entries()) {
    const [from, to] = [statistics[i]!.afterGC.heapStatistics, beforeGC.heapStatistics]
    allocated += to.usedHeapSize - from.usedHeapSize
    external += to.externalMemory - from.externalMemory
    if (gcType === "Scavenge") promoted += getOldBytes(afterGC) - getOldBytes(beforeGC)
  }
  return { allocated, promoted, external }
}
