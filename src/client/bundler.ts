/**
 * Sends a client's concurrent calls as one request, a *bundle*. In bulk, most of a replicated
 * service's work is per request: a node verifies, deduplicates, logs and answers a bundle once.
 *
 * Invariants:
 * - No call waits for a reply or a timer. A bundle contains only calls that were ready together.
 * - Multiparty calls leave in the order in which they started, bundled or not.
 * - The calls of a bundle have the same options, so the request is what each would have sent.
 * - A call that is canceled before its bundle is first sent is left out of it.
 */
import { bytesEqual, NO_BYTES } from "../base/bytes.ts"
import { BUNDLE_OPERATIONS_MAX, type Limits } from "../base/limits.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import { rejectExcessCall } from "./callOutcome.ts"
import type { Bundling, CallResult, CallSpec, EndCall } from "./callTypes.ts"

export interface BundlerPorts {
  /** Starts a call whose targets were chosen from `system`. */
  readonly start: <R, A>(spec: CallSpec<R, A>, system: QuorumSystem) => EndCall
  /**
   * Runs `task` after the current event or, if `isBusy`, after all the events that are ready. Calls
   * that a server makes for its own clients start in separate events.
   */
  readonly defer: (task: () => void, isBusy: boolean) => void
}

interface Part {
  readonly spec: CallSpec<any, any>
  readonly bundling: Bundling
  readonly body: Uint8Array
  isPending: boolean
}

interface Bundle {
  readonly system: QuorumSystem
  readonly parts: Array<Part>
  bytes: number
  /** The largest reply of any part. Nodes give all parts equal room. */
  replyBytes: number
  /** Cancels the request, once it has left. */
  cancel: EndCall | undefined
}

export class Bundler {
  private readonly limits: Limits
  private readonly ports: BundlerPorts
  /** The bundles that have not left yet. They leave together, so that a leader can batch them. */
  private unsent: Array<Bundle> = []
  /** The number of pending parts in all bundles. */
  private pending = 0
  private isFlushing = false

  constructor(limits: Limits, ports: BundlerPorts) {
    this.limits = limits
    this.ports = ports
  }

  start<R, A>(spec: CallSpec<R, A>, system: QuorumSystem): EndCall {
    if (spec.call !== "multiparty") return this.ports.start(spec, system)
    const part = toPart(spec, system)
    if (part === undefined) {
      this.flush()
      return this.ports.start(spec, system)
    }
    if (this.pending >= this.limits.callsOpenMax) {
      rejectExcessCall(part.spec, this.limits)
      return () => {}
    }
    if (this.unsent.length === 0) this.ports.defer(this.flush, this.pending > 0)
    const last = this.unsent.at(-1)
    if (last === undefined || !this.fits(last, part))
      this.unsent.push({ system, parts: [], bytes: 0, replyBytes: 0, cancel: undefined })
    const bundle = this.unsent.at(-1)!
    bundle.parts.push(part)
    bundle.bytes += part.body.length
    bundle.replyBytes = Math.max(bundle.replyBytes, part.bundling.replyBytes)
    this.pending++
    return () => {
      if (this.end(part) && !bundle.parts.some(({ isPending }) => isPending)) bundle.cancel?.()
    }
  }

  private fits({ system, parts, bytes, replyBytes }: Bundle, part: Part): boolean {
    const { bodyBytesMax } = this.limits
    const count = parts.length + 1
    // A bundle must fit in a proposal of any protocol, even if all members share one message.
    const bytesMax = bodyBytesMax / (2 * Math.max(system.size, SHARERS_MIN))
    return (
      count <= BUNDLE_OPERATIONS_MAX &&
      count * Math.max(replyBytes, part.bundling.replyBytes) <= bodyBytesMax &&
      bytes + part.body.length <= bytesMax &&
      isAlike(parts[0]!, part)
    )
  }

  private readonly flush = (): void => {
    const bundles = this.unsent
    if (bundles.length === 0) return
    this.unsent = []
    this.isFlushing = true
    for (const bundle of bundles) this.send(bundle)
    this.isFlushing = false
  }

  private send(bundle: Bundle): void {
    let parts = bundle.parts.filter(({ isPending }) => isPending)
    if (parts.length === 0) return
    let joined: Uint8Array | undefined
    // A call table reads the body only while no node can have executed the request.
    const body = (): Uint8Array => {
      if (joined !== undefined && parts.every(({ isPending }) => isPending)) return joined
      parts = parts.filter(({ isPending }) => isPending)
      const bodies = parts.map((part) => part.body)
      return (joined = bodies.length === 1 ? bodies[0]! : parts[0]!.bundling.join(bodies))
    }
    const done = (result: CallResult<unknown>) => this.report(parts, result)
    const request = { ...parts[0]!.spec, operations: parts.length, body, done }
    bundle.cancel = this.ports.start(request, bundle.system)
  }

  private report(parts: ReadonlyArray<Part>, result: CallResult<unknown>): void {
    // A caller that resumed now could overtake later bundles, or starve I/O by retrying.
    if (this.isFlushing) return this.ports.defer(() => this.report(parts, result), true)
    const { length } = parts
    const values = result.ok && length > 1 && parts[0]!.bundling.split(result.value, length)
    for (const [at, part] of parts.entries())
      if (this.end(part)) part.spec.done(values ? { ok: true, value: values[at] } : result)
  }

  /** Returns false if the part has already ended. */
  private end(part: Part): boolean {
    if (!part.isPending) return false
    part.isPending = false
    this.pending--
    return true
  }
}

/** Limits a bundle to 16 KiB by default. Beyond that, the cost of its bytes dominates. */
const SHARERS_MIN = 32

const toPart = (spec: CallSpec<any, any>, { members }: QuorumSystem): Part | undefined => {
  const { bundling, trace, onReply, targets } = spec
  // Only a call to the whole group is valid in whichever membership its bundle leaves.
  if (bundling === undefined || targets !== members) return undefined
  // A call that is traced or observed needs each node's own spans and replies.
  if (trace !== undefined || onReply !== undefined) return undefined
  const body = spec.body(targets[0]!)
  return body && { spec, bundling, body, isPending: true }
}

const isAlike = ({ spec: a, bundling }: Part, { spec: b, bundling: { key } }: Part): boolean =>
  bundling.key === key &&
  a.method === b.method &&
  a.targets === b.targets &&
  a.policy === b.policy &&
  a.timeoutMs === b.timeoutMs &&
  a.hedgeMs === b.hedgeMs &&
  bytesEqual(a.metadata ?? NO_BYTES, b.metadata ?? NO_BYTES)
