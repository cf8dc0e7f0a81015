/**
 * A client that runs a program of the user: an Effect that calls the group's service. Time, random
 * numbers and the order of fibers come from the simulation, so one seed repeats the run.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import type { Prng } from "../../../base/prng.ts"
import type { CallPort, CallSpec } from "../../../client/callTypes.ts"
import type { MethodSpec } from "../../../server/types/protocol.ts"
import type { History } from "../../History.ts"
import { START_MS } from "../network/world.ts"
import { makeProgramServices } from "../time/effectServices.ts"
import type { VirtualTime } from "../time/virtualTime.ts"
import type { SimClient, Workload } from "./simClient.ts"

/** Returns what a client runs, and its services. `port` makes calls to the simulated group. */
export type Program = (port: CallPort) => {
  readonly effect: Effect.Effect<unknown, unknown>
  readonly context: Context.Context<never>
}

export interface ClientProgramOptions {
  readonly client: SimClient
  readonly program: Program
  readonly methods: ReadonlyArray<MethodSpec>
  readonly time: VirtualTime
  readonly random: Prng
  readonly history: History
  /** The longest pause before a call. */
  readonly pauseMsMax: number
  /** Reports a defect of the program, which fails the run. */
  readonly onDefect: (what: string) => void
  /** Reports the error with which the program ended. */
  readonly onError: (what: string) => void
}

export class ClientProgram implements Workload {
  private readonly options: ClientProgramOptions
  private fiber: Fiber.Fiber<unknown, unknown> | undefined
  private isDone = false

  constructor(options: ClientProgramOptions) {
    this.options = options
  }

  get done(): boolean {
    return this.isDone
  }

  start(delayMs: number): void {
    const { client, program, time, history, onDefect, onError } = this.options
    time.after(delayMs, () => {
      if (client.dead) return
      const { effect, context } = program(this.makePort())
      const run = Effect.runForkWith(Context.merge(context, this.makeServices()))
      this.fiber = run(history.record(client.endpoint, effect))
      this.fiber.addObserver((exit) => {
        this.isDone = true
        if (Exit.isSuccess(exit)) return
        const report = Cause.hasDies(exit.cause) ? onDefect : onError
        report(`client ${client.endpoint}: ${Cause.pretty(exit.cause)}`)
      })
    })
  }

  interrupt(): void {
    this.fiber?.interruptUnsafe()
  }

  /** What Effect takes from the machine, taken from the simulation. */
  private makeServices(): Context.Context<never> {
    const { client, time, random } = this.options
    const later = (run: () => void, delayMs = 0): (() => void) => {
      let canceled = false
      // A dead process runs nothing.
      time.after(delayMs, () => void (canceled || client.dead || run()))
      return () => {
        canceled = true
      }
    }
    return makeProgramServices(random, () => START_MS + time.nowMs, later)
  }

  /** Starts calls after a pause drawn from the seed, as a busy machine would. */
  private makePort(): CallPort {
    const { client, time, random, pauseMsMax } = this.options
    return {
      get system() {
        return client.system
      },
      nodes: () => client.nodes(),
      start: (spec) => {
        let cancel: (() => void) | undefined
        let canceled = false
        const begin = (): void => {
          if (canceled || client.dead) return
          const method = this.getMethod(spec)
          cancel = client.call(spec, { method, consistent: true, mustComplete: false })
        }
        time.after(random.chance(500) ? random.below(pauseMsMax) : 0, begin)
        return () => {
          canceled = true
          cancel?.()
        }
      }
    }
  }

  private getMethod(spec: CallSpec<any, any>): MethodSpec {
    return this.options.methods.find(({ fullName }) => fullName === spec.name)!
  }
}
