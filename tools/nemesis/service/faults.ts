/** The faults of the nemesis for services. Each is over when it resolves. */
import { execFile, spawnSync } from "node:child_process"
import { rm } from "node:fs/promises"
import { setTimeout as sleep } from "node:timers/promises"
import { fileURLToPath } from "node:url"
import { promisify } from "node:util"
import type { Prng } from "../../../src/base/prng.ts"
import type { BankGroup } from "./bankGroup.ts"
import type { BankReplica } from "./bankReplica.ts"

interface FaultContext {
  readonly group: BankGroup
  /** The one that is hit. */
  readonly instance: BankReplica
  readonly others: ReadonlyArray<BankReplica>
  readonly random: Prng
}

const FAULT_MS_MAX = 4_000
const holdFault = (random: Prng): Promise<void> => sleep(random.below(FAULT_MS_MAX))

/** An instance that hears nobody for three seconds says so. Its next probe is here by then. */
const ISOLATION_MS = 6_000
export const HOUR_MS = 3_600_000
/** One machine comes back so much later than another one, unless that has ended before. */
const REJOIN_DELAY_MS = 10_000
/** Operations that one instance lacks. */
const MISSED_OPERATIONS = 20

export const SERVICE_FAULTS: { readonly [name: string]: (place: FaultContext) => Promise<void> } = {
  killed: async ({ instance, random }) => {
    await instance.kill()
    await holdFault(random)
    await instance.start()
  },
  stopped: async ({ instance, random }) => {
    instance.signal("SIGSTOP")
    await holdFault(random)
    instance.signal("SIGCONT")
  },
  "cut off": async ({ group, instance, others }) => {
    const heal = group.cut(
      others.flatMap((other) => [[instance, other] as const, [other, instance] as const])
    )
    await sleep(ISOLATION_MS)
    if (instance.isReady)
      group.found(`it hears nobody for ${ISOLATION_MS} ms, and says it is ready`)
    heal()
  },
  // It hears the others, and one of them does not hear it.
  "cut off one way": async ({ group, instance, others, random }) => {
    const heal = group.cut([[instance, random.pick(others)]])
    await holdFault(random)
    heal()
  },
  // Another instance leads then, and asks the clocks.
  "with a wrong clock": async ({ group, instance, others, random }) => {
    await instance.kill()
    instance.setClock(random.pick([-HOUR_MS, HOUR_MS, 24 * 365 * HOUR_MS]))
    await instance.start()
    const other = random.pick(others)
    await other.kill()
    await other.start()
    await group.calm()
    instance.setClock(0)
  },
  updated: async ({ group }) => {
    const version = ++group.updates + 1
    for (const instance of group.replicas) {
      await instance.kill("SIGTERM")
      instance.settings = { ...instance.settings, version }
      await instance.start()
      await group.ready(instance)
    }
  },
  // The next disk is lost as soon as an instance says that it has taken the place of the last one.
  "without its disk, and then the others": async ({ group, instance, others }) => {
    const starts: Array<Promise<void>> = []
    for (const one of [instance, ...others]) {
      await one.kill()
      await rm(one.settings.dataDir, { recursive: true })
      starts.push(one.start().catch(({ message }) => group.found(message)))
      await group.until(
        () => `${one.errors} is not ready`,
        () => one.isReady
      )
    }
    await Promise.all(starts)
  },
  // Two machines seem to be lost for good, and come back later with newer data.
  "recovered alone": async ({ group, instance, others, random }) => {
    const before = new Set(group.seen.keys())
    await instance.kill()
    await group.until(
      () => "the others write nothing",
      () => group.seen.size > before.size + MISSED_OPERATIONS
    )
    await Promise.all(others.map((other) => other.kill()))
    const { dataDir } = instance.settings
    instance.settings = { ...instance.settings, dataDir: `${dataDir}+` }
    await runCli("recover", "--data-dir", dataDir, "--out", `${dataDir}+`)
    await instance.start()
    const lost = await group.forget(instance, before)
    await holdFault(random)
    // On a busy machine both at once could serve the old state, until they reach the new group.
    const back: Array<Promise<unknown>> = []
    for (const other of others) {
      // It ends when it meets the group.
      back.push(other.start().catch(() => {}))
      await Promise.race([back.at(-1), sleep(REJOIN_DELAY_MS)])
    }
    await Promise.all(back)
    await group.calm()
    const isKept = ({ settings }: BankReplica) =>
      spawnSync("grep", ["-rqF", lost.at(-1)!, settings.dataDir]).status === 0
    if (lost.length > 0 && !others.some(isKept))
      group.found(`${lost.length} operations are deleted`)
  }
}

const QUORATE = fileURLToPath(new URL("../../../apps/cli/main.ts", import.meta.url))
const runCli = async (...args: ReadonlyArray<string>): Promise<void> => {
  const node = ["--conditions=quorate-source", QUORATE]
  await promisify(execFile)(process.execPath, [...node, ...args])
}
