/**
 * Message mutation: small, type-correct changes to a protocol's messages, filtered by the phase's
 * own `isValid`. A node rejects most random messages, but acts on one that is nearly right.
 *
 * @source Winter, Buşe, de Graaf, von Gleissenthall and Ozkan, Randomized testing of Byzantine
 * fault tolerant algorithms, OOPSLA 2023 (small-scope mutations)
 */
import { bytesEqual, NO_BYTES } from "../../../base/bytes.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import type { Position } from "../../../server/engine/types/directive.ts"
import {
  type Codec,
  fitsMethod,
  type GroupView,
  getPhaseSpec,
  locate,
  type MethodSpec,
  type PhaseSpec
} from "../../../server/engine/types/protocol.ts"

/**
 * - replay: takes some fields from an earlier message of the same phase.
 * - nudge: changes a number, usually by 1.
 * - leap: increases a number by an amount of any magnitude that its field can hold.
 * - trim: clears a field, or removes or repeats an item of a list, such as a vote in a certificate.
 * - invent: gives a field a value that no node has sent, such as bytes that do not decode.
 */
export const MUTATIONS = ["replay", "nudge", "leap", "trim", "invent"] as const
export type Mutation = (typeof MUTATIONS)[number]

export const isMutation = (tactic: string): tactic is Mutation =>
  MUTATIONS.some((it) => it === tactic)

export interface Mutant {
  readonly body: Uint8Array
  readonly message: object
  /** True if the mutant belongs to another index or round than the original. */
  readonly isMoved: boolean
  /** Describes the change, such as "height 4 instead of 3". */
  readonly change: string
}

type Message = { readonly $typeName: string; [field: string]: unknown }

/** A field of a message, or of a message inside it. */
interface Field {
  readonly parent: Message
  readonly name: string
  /** The path from the outermost message, such as `justify.votes`. */
  readonly path: string
}

/** The number of earlier values that are kept for each phase. */
const EARLIER_MAX = 8
const FORK_DEPTH_MAX = 5
const ATTEMPTS_MAX = 12

/** Returns the codec of what a node sends: a phase's messages, or a method's replies. */
export const getCodec = ({ call, input, output }: MethodSpec): Codec =>
  call === "phase" ? input : output

export class MessageMutator {
  private readonly group: GroupView
  /** Encoded messages by method. The newest come last. */
  private readonly bodies = new Map<string, Array<Uint8Array>>()

  constructor(group: GroupView) {
    this.group = group
  }

  /** Keeps a message from which later mutations take values. */
  remember(method: MethodSpec, body: Uint8Array): void {
    const bodies = this.bodies.get(method.name) ?? []
    if (!bodies.some((it) => bytesEqual(it, body)))
      this.bodies.set(method.name, [...bodies.slice(1 - EARLIER_MAX), body])
  }

  /** Returns true unless the phase's `isValid` rejects the message from this author. */
  isValid(method: MethodSpec, author: NodeId, body: Uint8Array, at: Position): boolean {
    const { isValid } = getPhaseSpec(method)
    if (!fitsMethod(method, body)) return false
    try {
      return isValid?.({ ...this.group, message: method.input.decode(body), author }, at) !== false
    } catch {
      return false
    }
  }

  /** Returns a valid message that differs from `body`, or `undefined` if it finds none. */
  mutate(
    mutation: Mutation,
    method: MethodSpec,
    author: NodeId,
    body: Uint8Array,
    random: Prng,
    at: Position
  ): Mutant | undefined {
    const codec = getCodec(method)
    const original = codec.decode(body)
    const isFork = random.chance(600)
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
      try {
        const changed = codec.decode(body) as Message
        const change = this.change(mutation, method, changed, random, isFork)
        if (change === undefined) continue
        const bytes = codec.encode(changed)
        if (bytesEqual(bytes, body) || !this.isValid(method, author, bytes, at)) continue
        const message = codec.decode(bytes)
        const [from, to] = [locate(method, original, at), locate(method, message, at)]
        const isMoved = from.lane !== to.lane || from.index !== to.index || from.round !== to.round
        return { body: bytes, message, isMoved, change }
      } catch {
        // A number is out of range, or `index` or `round` needs a field that is now missing.
      }
    }
    return undefined
  }

  /** Changes a message in place, and describes the change if there was one. */
  private change(
    mutation: Mutation,
    method: MethodSpec,
    message: Message,
    random: Prng,
    isFork: boolean
  ) {
    if (mutation === "nudge") return nudge(message, random)
    if (mutation === "leap") return leap(message, random)
    if (mutation === "invent") return invent(message, random)
    if (mutation === "trim") return trim(message, random)
    const bodies = this.bodies.get(method.name) ?? []
    const { owner, index, round } = getPhaseSpec(method)
    const decode = (body = NO_BYTES) => getCodec(method).decode(body) as Message
    // In a lane with rounds, a new leader may go back to an earlier index, which forks the log.
    if (isFork && index !== undefined && round !== undefined) {
      const earlier = bodies.map(decode).filter((it) => index(it) < index(message))
      if (earlier.length > 0) {
        const other = random.pick(earlier.slice(-FORK_DEPTH_MAX))
        const change = replay(message, other, [round], () => random.chance(600))
        return index(message) === index(other) ? change : undefined
      }
    }
    // An empty body supplies the default value of every field.
    const other = decode(random.chance(850) ? pickRecent(bodies, random) : undefined)
    const perMille = random.pick([600, 600, 1000])
    return replay(message, other, [round, index, owner], () => random.chance(perMille))
  }
}

/** Copies fields from `earlier`, except those that would change a `kept` index or round. */
const replay = (
  message: Message,
  earlier: Message,
  kept: ReadonlyArray<PhaseSpec["index"]>,
  takesField: () => boolean
) => {
  const taken = Object.keys({ ...message, ...earlier }).filter((name) => {
    if (name.startsWith("$") || !takesField()) return false
    const changed = { ...message, [name]: earlier[name] }
    if (kept.some((get) => get?.(changed) !== get?.(message))) return false
    message[name] = earlier[name]
    return true
  })
  return taken.length === 0 ? undefined : `${taken.join(", ")} from an earlier message`
}

const nudge = (message: Message, random: Prng) => {
  const field = pickField(message, random, (it) =>
    ["number", "bigint", "boolean"].includes(typeof it)
  )
  if (field === undefined) return undefined
  const { parent, name, path } = field
  const old = parent[name]
  const step = random.pick([-1, -1, 1, 1, 1, 2, 1 + random.below(100)])
  if (typeof old === "boolean") parent[name] = !old
  else parent[name] = typeof old === "bigint" ? old + BigInt(step) : Number(old) + step
  return `${path} ${parent[name]} instead of ${old}`
}

const leap = (message: Message, random: Prng) => {
  const field = pickField(message, random, (it) => ["number", "bigint"].includes(typeof it))
  if (field === undefined) return undefined
  const { parent, name, path } = field
  const old = parent[name]
  const bits = typeof old === "bigint" ? 64 : 32
  const step = Math.floor(2 ** (random.below(100 * bits) / 100))
  parent[name] = typeof old === "bigint" ? old + BigInt(step) : Number(old) + step
  return `${path} ${parent[name]} instead of ${old}`
}

/** Changes a string or bytes in place, or else a number, and describes the change, if any. */
export const invent = (message: object, random: Prng): string | undefined => {
  const accepts = (it: unknown) => it instanceof Uint8Array || typeof it === "string"
  const field = pickField(message as Message, random, accepts)
  if (field === undefined) return nudge(message as Message, random)
  const { parent, name, path } = field
  const old = parent[name] as string | Uint8Array
  if (typeof old === "string") parent[name] = `${old}~${random.below(10)}`
  else if (old.length === 0 || random.chance(400)) parent[name] = UNDECODABLE.slice()
  else {
    const at = random.below(old.length)
    parent[name] = Uint8Array.from(old, (byte, i) =>
      i === at ? byte ^ (1 << random.below(8)) : byte
    )
  }
  return `an invented ${path}`
}

/** A Protobuf tag that never ends. */
const UNDECODABLE = Uint8Array.of(0xff)

const trim = (message: Message, random: Prng) => {
  const field = pickField(
    message,
    random,
    (it) => isMessage(it) || (it as Array<unknown>)?.length > 0
  )
  if (field === undefined) return undefined
  const { parent, name, path } = field
  const old = parent[name]
  if (!Array.isArray(old) || random.chance(400)) {
    parent[name] = isMessage(old) ? undefined : (old as string).slice(0, 0)
    return `no ${path}`
  }
  const at = random.below(old.length)
  const repeats = old.length > 1 && random.chance(400)
  parent[name] = repeats ? old.with(at, old.at(at - 1)) : old.toSpliced(at, 1)
  return repeats ? `a repeated item in ${path}` : `an item missing from ${path}`
}

const isMessage = (value: unknown): value is Message =>
  typeof value === "object" && value !== null && "$typeName" in value

const PROOF = /^quorate\.v1\.(Certificate|SignedMessage|SignedRequest)$/

const listFields = (message: Message, prefix = ""): ReadonlyArray<Field> => {
  const toField = (name: string) => ({ parent: message, name, path: `${prefix}${name}` })
  // Any change to a proof, other than to omit or repeat a vote, would invalidate its signatures.
  if (PROOF.test(message.$typeName)) return "votes" in message ? [toField("votes")] : []
  return Object.entries(message).flatMap(([name, value]) => {
    if (name.startsWith("$")) return []
    // The value of a `oneof` has the form `{ case, value }`.
    const inner = [
      isMessage(value) || Array.isArray(value) ? value : (value as Message)?.["value"]
    ].flat()
    return [
      toField(name),
      ...inner.filter(isMessage).flatMap((it) => listFields(it, `${prefix}${name}.`))
    ]
  })
}

/** Favors the outermost fields, which a long list of nested messages would otherwise drown out. */
const pickField = (message: Message, random: Prng, accepts: (value: unknown) => boolean) => {
  const fields = listFields(message).filter(({ parent, name }) => accepts(parent[name]))
  const outermost = fields.filter(({ parent }) => parent === message)
  const candidates = outermost.length > 0 && random.chance(600) ? outermost : fields
  return candidates.length === 0 ? undefined : random.pick(candidates)
}

const pickRecent = <A>(items: ReadonlyArray<A>, random: Prng): A | undefined =>
  items.at(-1 - random.below(1 + random.below(Math.max(1, items.length))))
