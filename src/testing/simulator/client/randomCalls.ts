/** A workload that makes calls at random times. Some clients also cancel or equivocate. */
import type { Prng } from "../../../base/prng.ts"
import { all, first, matching, type Policy, quorum } from "../../../quorum/Policy.ts"
import type { MethodSpec } from "../../../server/engine/types/protocol.ts"
import { getMethodId } from "../../../wire/messages/message.ts"
import type { CallChoice } from "../../invariants/simCall.ts"
import type { VirtualTime } from "../time/virtualTime.ts"
import type { SimClient, Workload } from "./simClient.ts"

/** The parameters of a client's workload. Probabilities are per mille. */
export interface ClientBehavior {
  /** The total number of calls. */
  readonly calls: number
  /** The maximum number of pending calls. */
  readonly openMax: number
  /** The longest time between two calls. */
  readonly gapMsMax: number
  /** Whether half of the nodes receive a different request for the same call. */
  readonly equivocates: boolean
  /** The probability that the client cancels a call. */
  readonly cancels: number
  /** The probability that a call has a deadline of at most about a second. */
  readonly shortDeadlines: number
  /** The probability that a message is duplicated up to 2 s later, even after its call ended. */
  readonly duplicates: number
}

export interface RandomWorkloadOptions {
  readonly client: SimClient
  readonly time: VirtualTime
  readonly random: Prng
  readonly behavior: ClientBehavior
  readonly choices: ReadonlyArray<CallChoice>
  /** Selects the first choice. Clients with consecutive numbers start with different requests. */
  readonly first: number
  readonly timeoutMs: number
  /** Defers each call after the first until the adversary is ready for it. */
  readonly pace: (call: () => void) => void
}

export class RandomWorkload implements Workload {
  private readonly options: RandomWorkloadOptions
  private remaining: number
  private pending = 0
  private next: number

  constructor(options: RandomWorkloadOptions) {
    this.options = options
    this.remaining = options.behavior.calls
    this.next = options.first % options.choices.length
  }

  /**
   * True once all calls have started. The workload need not wait for their results, because the
   * checkers keep the run going until every call that must complete has done so. An equivocating
   * client is always done, since none of its calls must complete.
   */
  get done(): boolean {
    return this.options.behavior.equivocates || this.remaining === 0
  }

  start(delayMs: number): void {
    const { client, time, random, behavior, pace } = this.options
    const callNext = (): void => {
      if (client.dead || this.remaining === 0) return
      if (this.pending < behavior.openMax) this.call()
      time.after(1 + random.below(behavior.gapMsMax), () => this.remaining > 0 && pace(callNext))
    }
    time.after(delayMs, callNext)
  }

  private call(): void {
    const { client, time, choices, behavior, random, timeoutMs } = this.options
    const choice = choices[this.next++ % choices.length]!
    const { method } = choice
    const hasShortDeadline = random.chance(behavior.shortDeadlines)
    const canceled = random.chance(behavior.cancels)
    const bodies = this.drawBodies(choice)
    let ended = false
    const end = (): void => {
      ended = true
      this.pending--
    }
    this.remaining--
    this.pending++
    const cancel = client.call<Uint8Array, unknown>(
      {
        ...makeCallSpec(choice, client),
        body: (node) => bodies[node % bodies.length],
        timeoutMs: hasShortDeadline ? 20 + random.below(1000) : timeoutMs,
        done: end
      },
      {
        method,
        consistent: !behavior.equivocates,
        mustComplete: !hasShortDeadline && !canceled && !behavior.equivocates
      }
    )
    if (!canceled) return
    time.after(random.below(600), () => {
      if (client.dead || ended) return
      end()
      cancel()
    })
  }

  /** Returns one request body for all nodes, or two bodies if the client equivocates. */
  private drawBodies({ method, body }: CallChoice): ReadonlyArray<Uint8Array> {
    const { choices, behavior, random } = this.options
    if (!behavior.equivocates) return [body.slice()]
    const others = choices.filter((other) => other.method === method)
    return [body.slice(), random.pick(others).body.slice()]
  }
}

/** Describes a call to all members that leaves the replies encoded. */
export const makeCallSpec = ({ method, policy, decode }: CallChoice, client: SimClient) => ({
  method: getMethodId(method.fullName),
  name: method.fullName,
  call: method.call,
  readOnly: method.readOnly,
  targets: client.system.members,
  decode: decode ?? ((body: Uint8Array) => body),
  policy: policy ?? getDefaultPolicy(method)
})

/** Returns the policy that a production client uses by default for this kind of call. */
const getDefaultPolicy = ({ call }: MethodSpec): Policy<Uint8Array, unknown> => {
  if (call === "multiparty") return matching((body: Uint8Array) => body)
  if (call === "rpc") return first()
  return call === "quorum" ? quorum() : all()
}
