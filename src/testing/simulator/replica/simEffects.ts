/**
 * Runs the Effects of one incarnation of a simulated node, with the production `HandlerFibers`.
 *
 * The fibers use the virtual clock and scheduler. A crash cancels their callbacks, and so abandons
 * them without running their finalizers, as `kill -9` would. The stubs' layer is built for each
 * incarnation, because an abandoned fiber may still hold one of its locks.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Layer from "effect/Layer"
import * as Scope from "effect/Scope"
import type { Memory } from "../../../base/memory.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import { HandlerFibers } from "../../../protocol/handlerFibers.ts"
import { HandlerStreams, OpenStreams } from "../../../protocol/handlerStreams.ts"
import type { ReportSubject } from "../../../server/engine/types/output.ts"
import type { EffectOutcome } from "../../../server/engine/types/protocol.ts"
import type { Fail } from "../../linearizability/propertyViolation.ts"
import type { StuckEffects } from "../adversary/stuckEffects.ts"
import { makeCancelable, makeProgramServices } from "../time/effectServices.ts"
import type { UserCode } from "../time/userCode.ts"

/** What a node's Effects use. It lasts for the whole run. */
export interface EffectEnvironment {
  readonly userCode: UserCode
  readonly services: Context.Context<never>
  readonly layer: Layer.Layer<never, unknown>
  /** Present if the run keeps some of this node's Effects stuck. */
  readonly stuck?: StuckEffects | undefined
  /** Returns what an Effect must wait for before it starts, if a fault delays it. */
  readonly getDelay?: (handler: string) => Effect.Effect<unknown> | undefined
  /** Creates the client with which handlers call their own group. */
  readonly connect: () => { readonly context: Context.Context<never>; readonly kill: () => void }
}

interface SimEffectsOptions extends EffectEnvironment {
  readonly node: NodeId
  readonly random: Prng
  readonly nowMs: () => number
  /** Schedules a callback that runs only if the incarnation is still alive. */
  readonly later: (delayMs: number, then: () => void) => void
  readonly fail: Fail
  readonly memory: Memory
}

export class SimEffects {
  /** Ends the handlers' own calls when the node crashes. */
  readonly kill: () => void
  private readonly options: SimEffectsOptions
  private fibers: HandlerFibers | undefined
  private streams: OpenStreams | undefined
  /** The work that waits until the stubs' layer has been built. */
  private readonly queued: Array<() => void> = []

  constructor(options: SimEffectsOptions) {
    const { node, random, nowMs, later, userCode, services, layer, fail, memory } = options
    this.options = options
    const after = (ms: number, run: () => void): void => later(ms, userCode.bind(run))
    const virtual = makeProgramServices(random, nowMs, after)
    const client = options.connect()
    this.kill = client.kill
    const context = Context.mergeAll(client.context, services, virtual)
    const build = Layer.buildWithMemoMap(layer, Layer.makeMemoMapUnsafe(), Scope.makeUnsafe())
    const name = `the stub layer of node ${node}`
    userCode.run(name, () =>
      Effect.runForkWith(context)(build).addObserver((exit) => {
        if (Exit.isFailure(exit))
          return fail({
            property: "internal",
            detail: `${name} failed: ${Cause.pretty(exit.cause)}`
          })
        const onLateDefect = ({ message }: Error) =>
          fail({ property: "handler error", nodes: [node], detail: `node ${node}: ${message}` })
        const streams = new OpenStreams({ onLateDefect, setTimer: makeCancelable(after), memory })
        this.streams = streams
        const provided = Context.add(Context.merge(context, exit.value), HandlerStreams, streams)
        this.fibers = new HandlerFibers(provided, { annotations: { node }, onLateDefect })
        for (const work of this.queued.splice(0)) work()
      })
    )
  }

  get hasStreams(): boolean {
    return (this.streams?.count ?? 0) > 0
  }

  start(
    handler: string,
    token: number,
    effect: unknown,
    about: ReportSubject | undefined,
    onOutcome: (outcome: EffectOutcome) => void
  ): void {
    this.use(handler, (fibers) => fibers.start(token, effect, about, onOutcome))
  }

  interrupt(token: number): void {
    this.use("an interrupted handler", (fibers) => fibers.interrupt(token))
  }

  private use(name: string, work: (fibers: HandlerFibers) => void): void {
    const { fibers, options } = this
    if (fibers === undefined) this.queued.push(() => this.use(name, work))
    else options.userCode.run(`${name} on node ${options.node}`, () => work(fibers))
  }
}
