/**
 * Stores the state of each instance of a subprotocol in two fields of its parent's state, which the
 * ordinary `persist` and `update` directives change.
 *
 * Invariant: adding a state removes those whose parent's instance has finished, so the number of
 * states never exceeds the number of children that can be open at once.
 */
import { concatBytes } from "../../../base/bytes.ts"
import { decodeState, encodeState } from "../../../state/stateCodec.ts"
import { DIRECTIVES } from "../handlers/directives.ts"
import { decodeChange, encodeChange } from "../protocolState.ts"
import type { Directive, Position } from "../types/directive.ts"
import type { Instances, StatefulSpec } from "../types/protocol.ts"
import { ProtocolDefinitionError } from "../types/protocol.ts"
import { type Fields, isPlainObject } from "../voting/waits.ts"

const DURABLE = "~children"
const VOLATILE = "~volatileChildren"

/** The name of the `onStart` hook, and of the hidden volatile field that is set once it has run. */
export const START = "~started"

/** The states by the position of the instance's input. */
type States = Map<string, { readonly at: Position; readonly state: any }>

interface ChildRecord {
  readonly child: string
  readonly id: string
  /** The child's own record, encoded. */
  readonly body: Uint8Array
  /** Present if the instance has no state yet, or lacks fields that an upgrade has added. */
  readonly first?: { readonly at: Position; readonly state: unknown; readonly finished: string[] }
}

/** No Protobuf message starts with this byte, so the parent's own records need no prefix. */
const MARKER = Uint8Array.of(0)

/** Extends a parent's declarations to hold the states of its children. */
export const addChildStates = (
  parent: StatefulSpec,
  children: ReadonlyMap<string, StatefulSpec>
): StatefulSpec => {
  const { state, volatile, record, evolve } = parent
  const declared = [...children.values()]
  const withVolatile: StatefulSpec = declared.some((it) => it.volatile !== undefined)
    ? { ...parent, volatile: (node) => ({ ...volatile?.(node), [VOLATILE]: new Map() }) }
    : parent
  if (declared.every((it) => it.record === undefined)) return withVolatile
  // A field for each child makes a node halt at a checkpoint from before the child was renamed.
  const names = [...children].flatMap(([name, it]) => (it.record ? [[`~${name}`, true]] : []))
  return {
    ...withVolatile,
    state: (node) => {
      const own = state?.(node) ?? {}
      if (isPlainObject(own)) return { ...own, ...Object.fromEntries(names), [DURABLE]: new Map() }
      throw new ProtocolDefinitionError(
        'a subprotocol has state, so "state" must return an object with named fields'
      )
    },
    record: {
      encode: (it) =>
        DURABLE in it ? concatBytes(MARKER, encodeState(it[DURABLE])) : record!.encode(it),
      decode: (bytes) =>
        bytes[0] === MARKER[0] ? { [DURABLE]: decodeState(bytes.slice(1)) } : record!.decode(bytes)
    },
    evolve: (state, it) => {
      if (!(DURABLE in it)) return evolve?.(state, it)
      const { child, id, body, first }: ChildRecord = it[DURABLE]
      const states: States = state[DURABLE]
      for (const finished of first?.finished ?? []) states.delete(finished)
      const known = states.get(id)?.state
      if (first !== undefined)
        states.set(id, { at: first.at, state: withDefaults(known, first.state) })
      const spec = children.get(child)
      if (spec?.record === undefined) throw new Error(`no subprotocol "${child}" has durable state`)
      spec.evolve?.(states.get(id)!.state, decodeChange(spec.record, body))
    }
  }
}

const listNewFields = (state: unknown, than: unknown): ReadonlyArray<string> =>
  isPlainObject(state) && isPlainObject(than)
    ? Object.keys(state).filter((field) => !Object.hasOwn(than, field))
    : []

const withDefaults = (state: unknown, initial: unknown): unknown =>
  listNewFields(initial, state).length > 0
    ? { ...(initial as Fields), ...(state as Fields) }
    : (state ?? initial)

/** What a child's state needs from the context of its parent. */
type ParentContext = Parameters<NonNullable<StatefulSpec["volatile"]>>[0] & {
  readonly state: any
  readonly instances: Instances
}

/** The state of one instance, for the duration of one handler. */
export class ChildState {
  private readonly child: string
  private readonly spec: StatefulSpec
  private readonly parent: ParentContext
  private readonly at: Position
  private readonly id: string
  private readonly isStored: boolean
  readonly durable: unknown
  /** A logged field that the child no longer declares, and would therefore forget. */
  readonly unknownField: string | undefined
  /** Includes the updates of the current step. */
  volatile: Fields | undefined

  constructor(child: string, spec: StatefulSpec, parent: ParentContext, at: Position) {
    this.child = child
    this.spec = spec
    this.parent = parent
    this.at = at
    this.id = `${child} ${at.round} ${at.index} ${at.lane}`
    const [stored, initial] = [spec.record && this.find(DURABLE), spec.state?.(parent)]
    this.durable = withDefaults(stored, initial)
    this.isStored = stored !== undefined && stored === this.durable
    const isDictionary = listNewFields(initial, {}).length === 0
    this.unknownField = isDictionary ? undefined : listNewFields(stored, initial)[0]
    this.volatile = spec.volatile && (this.find(VOLATILE) ?? spec.volatile(parent))
  }

  /** What the child's handlers read. */
  get view(): unknown {
    const { [START]: _, ...volatile } = this.volatile ?? {}
    return Object.keys(volatile).length === 0
      ? this.durable
      : { ...(this.durable as object), ...volatile }
  }

  persist(record: object): Directive {
    const { child, id, at, spec, parent } = this
    const states: States = parent.state[DURABLE]
    const first = !this.isStored && {
      at,
      state: this.durable,
      finished: this.listFinished(states)
    }
    const body = encodeChange(spec.record!, record)
    return DIRECTIVES.persist({ [DURABLE]: { child, id, body, ...(first && { first }) } })
  }

  update(field: string, value: unknown): Directive {
    const states: States = new Map(this.parent.state[VOLATILE])
    for (const finished of this.listFinished(states)) states.delete(finished)
    this.volatile = { ...this.volatile, [field]: value }
    states.set(this.id, { at: this.at, state: this.volatile })
    return { kind: "update", field: VOLATILE, value: states }
  }

  private find(field: string): any {
    return (this.parent.state[field] as States).get(this.id)?.state
  }

  private listFinished(states: States): Array<string> {
    return [...states].flatMap(([id, { at }]) => (this.parent.instances.isFinished(at) ? id : []))
  }
}
