/**
 * A workload that runs a user's program: an Effect that calls the group's service. The simulation
 * supplies the clock, the random numbers and the fiber scheduler, so a seed reproduces the run.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import type { Prng } from "../../../base/prng.ts"
import { Bundler } from "../../../client/bundler.ts"
import type { CallPort, CallSpec } from "../../../client/callTypes.ts"
import type { MethodSpec } from "../../../server/engine/types/protocol.ts"
import { BeforeOperation, type History } from "../../History.ts"
import { START_MS } from "../network/world.ts"
import { makeProgramServices } from "../time/effectServices.ts"
import type { VirtualTime } from "../time/virtualTime.ts"
import type { SimClient, Workload } from "./simClient.ts"

/** Returns a client's Effect and its services, given a port that calls the simulated group. */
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
  /** Defers a call until the adversary is ready for it. */
  readonly pace: (call: () => void) => void
  /** Once the faults have ended, holds an operation until the protocol's backoff can have reset. */
  readonly whenStable: (begin: () => void) => void
  /** Reports a defect in the program, which fails the run. */
  readonly onDefect: (what: string) => void
  /** Reports a typed error or an interruption that ended the program. */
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

  /** Replaces Effect's clock, random generator and scheduler with simulated versions. */
  private makeServices(): Context.Context<never> {
    const { client, time, random, whenStable } = this.options
    // Timers must not fire after the client has been killed.
    const later = (ms: number, run: () => void) => time.after(ms, () => client.dead || run())
    const ready = Effect.callback<void>((resume) =>
      whenStable(() => client.dead || resume(Effect.void))
    )
    const services = makeProgramServices(random, () => START_MS + time.nowMs, later)
    return Context.add(services, BeforeOperation, ready)
  }

  /** Returns a port that delays half of the calls by a random pause, as a busy machine would. */
  private makePort(): CallPort {
    const { client, time, random, pauseMsMax, pace } = this.options
    let calls = 0
    const bundler = new Bundler(client.limits, {
      defer: (task) => time.after(0, task),
      start: (spec, system) => {
        let cancel: (() => void) | undefined
        let canceled = false
        const begin = (): void => {
          if (canceled || client.dead) return
          const method = this.getMethod(spec)
          cancel = client.call(spec, { method, consistent: true, mustComplete: false }, system)
        }
        if (calls++ > 0 && random.chance(500))
          time.after(random.below(pauseMsMax), () => pace(begin))
        else time.after(0, begin)
        return () => {
          canceled = true
          cancel?.()
        }
      }
    })
    return {
      get system() {
        return client.system
      },
      nodes: () => client.nodes(),
      start: (spec) => bundler.start(spec, client.system)
    }
  }

  private getMethod(spec: CallSpec<any, any>): MethodSpec {
    return this.options.methods.find(({ fullName }) => fullName === spec.name)!
  }
}
