/** A worker process, which runs one node, one load generator or one simulation for its agent. */
import { spawn } from "node:child_process"
import { once } from "node:events"
import type { Session } from "node:inspector/promises"
import { createInterface } from "node:readline"
import { setTimeout as sleep } from "node:timers/promises"
import type * as Layer from "effect/Layer"
import type { GroupConfig } from "../../../src/group/Group.ts"
import { dialSocket } from "../../../src/platform-node/http2/dialer.ts"
import {
  type Load,
  type LoadClock,
  LoadGenerator,
  type Operation,
  type Tally
} from "../../../src/telemetry/loadGenerator.ts"
import type { Experiment, NodePlacement, Placement, Point, ProtocolSystem } from "../experiment.ts"
import type { FaultPlan } from "../faults.ts"
import { connectClients, type NodeOptions, type NodeState, startNode } from "./protocolSystem.ts"
import { type Request, respond } from "./rpc.ts"
import type { SimulatedSettings, simulate } from "./simulate.ts"
import { readProcessUsage, watchOwnUsage } from "./usage.ts"

/** The parts that a bundle contains only if its experiment needs them. */
export interface Extensions {
  readonly simulate: typeof simulate | undefined
  readonly bls: Layer.Layer<any> | undefined
}

/** A load generator in this process, or in another program. */
interface Generator {
  readonly measure: (
    seconds: number,
    hasFault: boolean
  ) => Promise<Tally & { readonly utilization?: number }>
}

const REAL_CLOCK: LoadClock = {
  get nowMs() {
    return performance.now()
  },
  at: (atMs, run) => void setTimeout(run, Math.max(1, atMs - performance.now()))
}

const generateHere = (operation: Operation, load: Load): Generator => {
  const generator = new LoadGenerator(operation, REAL_CLOCK)
  generator.start(load)
  return {
    measure: async (seconds, hasFault) => {
      if (hasFault) generator.includePending()
      const before = performance.eventLoopUtilization()
      const [tally, { utilization }] = await Promise.all([
        new Promise<Tally>((resolve) => generator.measure(seconds, resolve)),
        sleep(1000 * seconds).then(() => performance.eventLoopUtilization(before))
      ])
      return { ...tally, utilization }
    }
  }
}

const waitForListener = async (address: string): Promise<void> => {
  for (;;) {
    const socket = dialSocket(address)
    try {
      await once(socket, "connect")
      return
    } catch {
      await sleep(50)
    } finally {
      socket.destroy()
    }
  }
}

const makeMethods = ({ systems }: Experiment, extensions: Extensions) => {
  let readUsage = watchOwnUsage()
  let generator: Generator
  let profiler: Session | undefined
  let node: NodeState | undefined
  let hasProgram = false

  /** Starts a program, which replaces this process in the measurements. */
  const startProgram = (
    [program = "", ...args]: ReadonlyArray<string>,
    output: "pipe" | "inherit"
  ) => {
    const child = spawn(program, args, { stdio: ["pipe", output, "inherit"] })
    child.on("exit", (code, signal) => {
      throw new Error(`${program} exited with ${signal ?? `code ${code}`}`)
    })
    readUsage = () => readProcessUsage(child.pid!)
    hasProgram = true
    return child
  }

  const generateIn = async (command: ReadonlyArray<string>): Promise<Generator> => {
    const { stdin, stdout } = startProgram(command, "pipe")
    const lines = createInterface(stdout!)[Symbol.asyncIterator]()
    const ask = async (line: string) => {
      stdin!.write(`${line}\n`)
      const { value } = await lines.next()
      // If the program has exited, its exit handler reports why.
      return value === undefined ? new Promise<never>(() => {}) : JSON.parse(value)
    }
    await ask("ready")
    return { measure: (seconds, hasFault) => ask(`${hasFault ? "fault" : "measure"} ${seconds}`) }
  }

  const place = <P>(it: P) => ({ ...it, directory: process.cwd() })

  return {
    serve: async (
      at: Omit<NodePlacement, "directory">,
      group?: NodeOptions | null
    ): Promise<void> => {
      const system = systems[at.system]!
      if (!("serve" in system)) {
        node = await startNode(system, place(at), group!, extensions.bls)
        return
      }
      const command = await system.serve(place(at))
      if (command === undefined) return
      startProgram(command, "inherit")
      await waitForListener(at.listen)
    },

    /** Connects, and starts the load. @param isFirst whether to run the system's setup */
    generate: async (
      at: Omit<Placement, "directory">,
      isFirst: boolean,
      config?: GroupConfig | null
    ): Promise<void> => {
      const system = systems[at.system]!
      const client = await ("serve" in system
        ? system.connect(place(at))
        : connectClients(system, place(at), config!, isFirst))
      generator = typeof client === "function" ? generateHere(client, at) : await generateIn(client)
    },

    measure: (seconds: number, hasFault: boolean) => generator.measure(seconds, hasFault),
    usage: () => ({ ...readUsage(), ...(node && { sentMessages: node.sentMessages }) }),
    takeDecisions: () => node?.meter?.take() ?? [],
    leader: () => node!.leader,
    attack: () => void (node!.isAttacking = true),

    simulate: (point: Point, settings: SimulatedSettings, fault: FaultPlan) =>
      extensions.simulate!(systems[point.system] as ProtocolSystem, point, settings, fault),

    startProfile: async (): Promise<void> => {
      if (hasProgram) return
      profiler = new (await import("node:inspector/promises")).Session()
      profiler.connect()
      await profiler.post("Profiler.enable")
      await profiler.post("Profiler.start")
    },
    stopProfile: async (): Promise<object | undefined> =>
      (await profiler?.post("Profiler.stop"))?.profile
  }
}
export type WorkerMethods = ReturnType<typeof makeMethods>

export const runWorker = (experiment: Experiment, extensions: Extensions): void => {
  const methods = makeMethods(experiment, extensions)
  process.on("message", async (request: Request) =>
    process.send!(await respond(methods, request), () => {})
  )
  process.on("disconnect", () => process.exit(1))
}
