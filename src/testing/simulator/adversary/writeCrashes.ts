/**
 * Crashes nodes just after a durable write. If an update takes several writes, a wrong order does
 * harm only if the node crashes between them, which a crash at a random time seldom achieves. Most
 * writes go to the log, so a run first picks one kind of write.
 */
import { mark } from "../../../base/coverageMark.ts"
import type { Prng } from "../../../base/prng.ts"
import type { SimHost } from "../replica/simHost.ts"
import type { DurableWrite } from "../replica/simStorage.ts"
import type { VirtualTime } from "../time/virtualTime.ts"
import type { FaultLog } from "./faultLog.ts"
import { FAULTS_FROM_MS } from "./strategies.ts"

interface WriteCrashesOptions {
  readonly time: VirtualTime
  readonly hosts: ReadonlyArray<SimHost>
  readonly log: FaultLog
  readonly changesMembers: boolean
  readonly stallsDisks: boolean
  /** Returns true until the faults end. */
  readonly isActive: () => boolean
}

/** Each kind of write, with the number of a node's first such writes from which a crash picks. */
const WRITES: { readonly [Write in DurableWrite]: { text: string; ordinalMax: number } } = {
  log: { text: "synced its log", ordinalMax: 64 },
  checkpoint: { text: "compacted its log", ordinalMax: 4 },
  segment: { text: "created or deleted a file of its log", ordinalMax: 8 },
  state: { text: "stored an inherited state", ordinalMax: 2 },
  manifest: { text: "saved its manifest", ordinalMax: 8 }
}

const CRASHES_PER_NODE = 5
const DOWN_MS_MAX = 50
const STALL_MS_MAX = 500

/** Crashes mask the bugs of protocols, whereas a membership change is mostly a series of writes. */
const drawWrite = (random: Prng, changesMembers: boolean): DurableWrite | undefined => {
  if (changesMembers && random.chance(400)) return random.pick(["manifest", "manifest", "state"])
  return random.chance(100) ? random.pick(["log", "checkpoint", "segment"]) : undefined
}

/** Delays a new epoch's log, so that a crash can expose a manifest that was saved before it. */
const stallNewLogs = (host: SimHost, options: WriteCrashesOptions, random: Prng): void => {
  const { log, isActive } = options
  for (const { position, stallMs } of log.plan([{ stallMs: 1 + random.below(STALL_MS_MAX) }]))
    host.onOpening = (node) => {
      if (!isActive()) return
      log.add(position, "diskStall", `the new log of node ${host.node} stalled for ${stallMs} ms`)
      node.stallDisk(stallMs)
    }
}

export const startWriteCrashes = (options: WriteCrashesOptions, random: Prng): void => {
  const { time, hosts, log, changesMembers, isActive } = options
  const write = drawWrite(random, changesMembers)
  if (write === undefined) return
  const { text, ordinalMax } = WRITES[write]
  for (const host of hosts) {
    const planned = log.plan(
      Array.from({ length: CRASHES_PER_NODE }, () => ({
        ordinal: random.below(ordinalMax),
        downMs: 1 + random.below(DOWN_MS_MAX)
      }))
    )
    if (write === "manifest" && options.stallsDisks) stallNewLogs(host, options, random)
    let count = 0
    host.onDurable = (written) => {
      if (written !== write || time.nowMs < FAULTS_FROM_MS) return
      const ordinal = count++
      const fault = planned.find((it) => it.ordinal === ordinal)
      if (fault === undefined) return
      time.after(0, () => {
        if (!isActive() || !host.mayCrash) return
        const crash = `node ${host.node} crashed for ${fault.downMs} ms`
        log.add(fault.position, "writeCrash", `${crash} just after it ${text}`)
        mark("P17: a node crashed just after a write")
        host.restart(fault.downMs)
      })
    }
  }
}
