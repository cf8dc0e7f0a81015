/** A `SteppedGroup` that runs the key-value store's Multi-Paxos protocol. */
import { get, put as putOf } from "../../../apps/paxos/kv/commands.ts"
import { encodeCommand, ReplicatedStore } from "../../../apps/paxos/kv/replicatedStore.ts"
import { getMethodId, type Request } from "../../../src/wire/messages/message.ts"
import { makeRequest, makeSession } from "./jsonProtocol.ts"
import { SteppedGroup, type SteppedInput } from "./steppedGroup.ts"

const { spec } = ReplicatedStore
const TICK_MS = 100
/** With the limits below, a node retains fewer than this many slots. */
export const RETAINED_SLOTS = 64
const limits = { bodyBytesMax: 4_096, batchBytesMax: 16_384, batchBytesTarget: 4_096 }
const LOST = ["accept", "learn", "report"].map((name) =>
  getMethodId(spec.methods.find((method) => method.name === name)!.fullName)
)
const submitted = spec.methods.find(({ name }) => name === "submit")!

/** Returns the request for call `index`, which writes that index to the key "k". */
const put = (index: number): Request => ({
  ...makeRequest("", "", {}),
  index,
  method: getMethodId(submitted.fullName),
  body: submitted.input.encode(encodeCommand(putOf("k", `${index}`)))
})

export class PaxosGroup extends SteppedGroup {
  /** For each node, the slot up to which its accept, learn and report messages are dropped. */
  readonly lost = new Map<number, number>()
  private calls = 0

  constructor(size: number, protocol = spec) {
    super(protocol, size, "crash", limits)
    this.later(TICK_MS)
  }
  override input(id: number, input: SteppedInput): void {
    if (input.kind === "message" && input.message.kind === "phase") {
      const { method, index } = input.message
      if (LOST.includes(method) && index <= (this.lost?.get(id) ?? 0)) return
    }
    super.input(id, input)
  }
  /** @param to The nodes that receive the requests. */
  put(count: number, to = this.ids): void {
    for (let left = count; left > 0; left--) {
      const request = put(++this.calls)
      for (const id of to) this.call(id, request)
      this.settle()
    }
  }
  /** Sends or resends call `index` to one node. */
  again(id: number, index: number, more: Partial<Request> = {}): void {
    this.call(id, { ...put(index), ...more })
    this.settle()
  }
  /** Advances time in a single step, and delivers all messages. */
  advance(ms: number): void {
    this.atMs += ms
    this.settle()
  }
  override reconnect(id: number): void {
    super.reconnect(id)
    this.settle()
  }
  get fetches() {
    return this.outputs.flatMap(({ from, output }) =>
      output.kind === "fetch" ? [{ id: from, fetch: output }] : []
    )
  }
  /** Completes the latest state transfer with the offered snapshot, or fails it with `result`. */
  fetched(result?: string): void {
    this.endFetch(this.fetches.at(-1)!.id, result)
    this.settle()
  }
  /** Asks a node to become the leader. */
  transferLeadership(id: number): void {
    const method = getMethodId(
      spec.methods.find(({ name }) => name === "transferLeadership")!.fullName
    )
    const request = {
      ...put(++this.calls),
      session: makeSession(9),
      method,
      body: new Uint8Array()
    }
    this.call(id, request)
    this.settle()
  }
  /** Returns whether the node serves a leased read immediately, without contacting its peers. */
  answersAlone(id: number): boolean {
    const read = spec.methods.find(({ name }) => name === "read")!
    const body = read.input.encode({ ...encodeCommand(get("k"), "query"), leased: true })
    const index = ++this.calls
    const call = {
      ...put(index),
      session: makeSession(8),
      method: getMethodId(read.fullName),
      body
    }
    this.call(id, call)
    const found = this.replies.find(({ from, reply }) => from === id && reply.index === index)
    return found !== undefined && found.reply.code === undefined
  }
  /** Returns what the node has decided, by slot. */
  decidedSlots(id: number): ReadonlyMap<number, unknown> {
    const entries = this.logEntries(id)
    return new Map(
      entries.flatMap((entry) => (entry.kind === "decided" ? [[entry.index, entry.items]] : []))
    )
  }
  applied(id: number): number {
    return this.protocolOf(id).lanes.slots.applied
  }
  /** Returns the slots for which the node retains an accepted proposal. */
  accepted(id: number): ReadonlyArray<number> {
    return [...this.protocolOf(id).state.accepted.keys()]
  }
  /** The ballot that the node has promised. */
  promised(id: number): number {
    return this.protocolOf(id).state.promised
  }
  private protocolOf(id: number) {
    return [...(this.engines.get(id) as any).state.handlers.protocols.values()][0]
  }
}

/** Exceeds the election timeout of every node in a group of five. */
export const ELECTION_TIMEOUT_MS = 2_000
