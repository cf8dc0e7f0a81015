/**
 * Attacks the memory and CPU time of real PBFT nodes as a stranger, a listed client or a member,
 * and compares the correct nodes' memory and throughput with the period before the attack.
 */
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { StateMachine } from "quorate"
import { NodeGroup } from "quorate/platform-node"
import { Pbft } from "../../../apps/pbft/protocol.ts"
import { findFreePorts } from "../../../bench/harness/host/freePorts.ts"
import { Store } from "../../../gen/pbft/v1/applications_pb.ts"
import { PBFT } from "../byzantine/protocols.ts"
import { choice, integer, type ValuesOf } from "../core/options.ts"
import { makeSourceCommand } from "../core/process.ts"
import { type Run, type Scenario, STALL_MS } from "../core/run.ts"
import { Worker } from "../core/worker.ts"
import { ATTACK_NAMES, MEMBER } from "./attacks.ts"
import type { Api, Settings } from "./worker.ts"

const OPTIONS = {
  attack: choice("The attack", "member-decode", ATTACK_NAMES),
  seconds: integer("Duration of the attack", 60, [1, 3_600])
}
const WORKER = "test/nemesis/exhaustion/worker.ts"
const CALLS_IN_FLIGHT = 32
const BASELINE_SECONDS_MAX = 10
const MIB = 2 ** 20
const RETAINED_MIB_MAX = 100

/** Writes a closed group of four nodes, which lists one correct and one hostile client. */
const writeGroup = async (run: Run) => {
  const writeKey = (name: string): string => {
    const { privateKey, publicKey } = NodeGroup.generateKey()
    writeFileSync(join(run.dir, `${name}.pem`), privateKey, { mode: 0o600 })
    return publicKey
  }
  const nodes = (await findFreePorts(4)).map((port, rank) => ({
    id: rank + 1,
    address: `127.0.0.1:${port}`,
    key: NodeGroup.createDataDir(join(run.dir, `data-${rank + 1}`))
  }))
  const clients = ["client", "hostile"].map(writeKey)
  const file = run.writeJson("group.json", { ...PBFT.group(4), nodes, clients })
  return { file, addresses: nodes.map(({ address }) => address) }
}

export const exhaustion: Scenario<ValuesOf<typeof OPTIONS>> = {
  summary: "Measure PBFT's memory and throughput under an attack on its resources",
  options: OPTIONS,
  run: async (run, { attack, seconds }) => {
    const { file, addresses } = await writeGroup(run)
    const isMember = attack.startsWith("member")
    const makeWorker = (id: number, attack?: string) => {
      const settings: Settings = { id, attack, groupFile: file, addresses }
      const command = () => makeSourceCommand(WORKER, JSON.stringify(settings))
      const env = { NODE_OPTIONS: "--expose-gc" }
      return new Worker<Api, never>(run, { id, command, env, failOnExit: true })
    }
    const nodes = (isMember ? [1, 2, 3] : [1, 2, 3, 4]).map((id) => makeWorker(id))
    const attacker = makeWorker(isMember ? MEMBER : 0, attack)
    await Promise.all([...nodes, attacker].map((process) => process.start()))

    let writes = 0
    const group = NodeGroup.layerFile(file, { key: join(run.dir, "client.pem") })
    const session = run.clients.connect(1, Layer.provide(Pbft.layer, group))
    const { put } = StateMachine.client(Store, Pbft, { timeout: STALL_MS })
    run.clients.start(CALLS_IN_FLIGHT, (client) => {
      const step = Effect.map(put({ key: `key-${client}`, value: "v" }), () => writes++)
      return () => session(step)
    })
    const measure = async (seconds: number) => {
      const [startMs, before] = [performance.now(), writes]
      await run.sleep(1_000 * seconds)
      const perSecond = (1_000 * (writes - before)) / (performance.now() - startMs)
      const usage = await Promise.all(nodes.map((node) => node.call(STALL_MS, "measure")))
      const getMib = (name: "peakBytes" | "heapBytes") =>
        Math.round(Math.max(...usage.map((it) => it![name])) / MIB)
      return {
        perSecond: Math.round(perSecond),
        peakMib: getMib("peakBytes"),
        liveMib: getMib("heapBytes")
      }
    }

    await run.until("the first write", () => writes > 0)
    // The first period lets V8 optimize the nodes and size their heaps.
    const baselineSeconds = Math.min(seconds, BASELINE_SECONDS_MAX)
    await measure(baselineSeconds)
    const before = await measure(baselineSeconds)
    await attacker.call(STALL_MS, "start")
    const during = await measure(seconds)
    const sent = (await attacker.call(STALL_MS, "countSent")) ?? 0

    const compare = (name: keyof typeof before) => `${before[name]} before, ${during[name]} during`
    const percent = Math.round((100 * during.perSecond) / before.perSecond)
    const live = `MiB after garbage collection: ${compare("liveMib")}`
    run.report.addDetails(
      { sent, before, during },
      `${attack}: sent ${sent} messages`,
      `writes per second: ${compare("perSecond")} (${percent}%)`,
      `peak MiB of a node: ${compare("peakMib")}`,
      live
    )
    run.report.check("the attack ran", [sent > 0 ? undefined : "it sent nothing"])
    run.report.check("writes continued", [during.perSecond > 0 ? undefined : "none completed"])
    run.report.check(`nodes retained less than ${RETAINED_MIB_MAX} MiB more`, [
      during.liveMib - before.liveMib < RETAINED_MIB_MAX ? undefined : live
    ])
  }
}
