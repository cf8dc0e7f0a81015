/** Tests state machine reads and snapshots, and the installation of another node's snapshot. */
import { describe, expect, it } from "vitest"
import {
  ask,
  formatLedger,
  type Ledger,
  makeLedger,
  put,
  readable
} from "../../../../test/support/protocols/ledger.ts"
import { makeSession } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { LIMITS } from "../../../base/limits.ts"
import { makeBlob } from "../../../state/blob.ts"
import { encodeState } from "../../../state/stateCodec.ts"

/** Decides each value in its slot. */
const script = ({ message, apply, read, wait }: any) => {
  if (message.prefix !== undefined) {
    return read(message, message.at === undefined ? {} : { index: message.at })
  }
  return message.value === undefined ? wait : apply({ value: message.value })
}
const events: Array<unknown> = []
const spec = makeLedger(script, readable, {
  onSnapshotInstalled: ({ lane, index, lanes, wait }: any) => {
    events.push([lane, index, lanes.slots.applied, lanes.slots.lowWatermark])
    return wait
  }
})
const decide = (nodes: SteppedGroup, from: number, to: number): void => {
  for (let slot = from; slot <= to; slot++) {
    nodes.call(1, put(slot, { slot, value: String.fromCharCode(96 + slot) }))
    nodes.settle()
  }
}
const readLedger = (nodes: SteppedGroup, id: number): string | undefined => {
  nodes.replies.length = 0
  nodes.call(id, ask(nodes.atMs++ % 1000, { prefix: "" }))
  return nodes.answers().at(-1)
}

describe("a state machine read", () => {
  it("is answered immediately, or once its requested index is applied", () => {
    const nodes = new SteppedGroup(spec, 1, "crash")
    nodes.call(1, ask(3, { prefix: "3:", at: 3 }))
    nodes.call(1, ask(2, { prefix: "2:", at: 2 }))
    nodes.call(1, ask(0, { prefix: "0:" }))
    decide(nodes, 1, 2)
    expect(nodes.answers()).toEqual(['1: {"all":"0:"}', '1: {"all":"2:ab"}'])
    decide(nodes, 3, 3)
    expect(nodes.answers()).toHaveLength(3)
  })

  it("is reevaluated after each applied index until it returns a result", () => {
    const read = (state: Ledger, { prefix }: { readonly prefix: string }) =>
      formatLedger(state).endsWith(prefix) ? { all: formatLedger(state) } : undefined
    const nodes = new SteppedGroup(makeLedger(script, { ...readable, read }), 1, "crash")
    nodes.call(1, ask(1, { prefix: "c" }))
    nodes.call(1, ask(2, { prefix: "b" }))
    decide(nodes, 1, 1)
    expect(nodes.answers()).toEqual([])
    decide(nodes, 2, 4)
    expect(nodes.answers()).toEqual(['1: {"all":"ab"}', '1: {"all":"abc"}'])
  })

  it("fails only its own call if it throws", () => {
    const read = () => {
      throw new Error("no")
    }
    const nodes = new SteppedGroup(makeLedger(script, { ...readable, read }), 1, "crash")
    nodes.call(1, ask(1, { prefix: "" }))
    expect(nodes.replies[0]!.reply).toMatchObject({
      code: "handler_threw",
      detail: "internal error"
    })
    expect(nodes.outputs.map(({ output }) => output)).toContainEqual(
      expect.objectContaining({
        detail: '"read" of ledger threw: Error: no',
        thrown: new Error("no")
      })
    )
  })

  /** Builds a node whose reads wait for a letter to appear, and records their evaluation order. */
  const watching = (limits = {}) => {
    const looked: Array<string> = []
    const read = (state: Ledger, { prefix }: { readonly prefix: string }) => {
      looked.push(prefix)
      return formatLedger(state).includes(prefix[0]!) ? { all: formatLedger(state) } : undefined
    }
    const nodes = new SteppedGroup(makeLedger(script, { ...readable, read }), 1, "crash", limits)
    const call = (client: string, index: number, message: object, deadlineMs = 0): void => {
      const of = { session: makeSession(client.charCodeAt(0)), deadlineMs, ackedBelow: 101 }
      const request = { ...ask(index, message), ...of }
      nodes.input(1, { kind: "request", route: 1, request, client })
    }
    const waiting = () => nodes.engines.get(1)!.status.size()["reads"]
    return { nodes, call, waiting, take: () => looked.splice(0) }
  }

  it("P8: waits only within half of its client's share", () => {
    const { nodes, call, waiting } = watching({ clientsBytesMax: 300_000 })
    decide(nodes, 1, 1)
    nodes.replies.length = 0
    for (const index of [1, 2, 3]) call("x", index, { prefix: "z" })
    call("y", 1, { prefix: "z", at: 9 })
    expect(nodes.answers()).toEqual(["1: resource_exhausted"])
    expect(waiting()).toBe(3)
    const { memory } = nodes.engines.get(1)!.state
    expect(memory.getHeld("x", "reads")).toBe(memory.getHeld("x"))
    expect(memory.hasRoom("x", "new", 10_000)).toBe(true)
  })

  it("P8: blocks no later call with the replies that it keeps unacknowledged", () => {
    const { nodes, call } = watching({ clientsBytesMax: 300_000 })
    decide(nodes, 1, 1)
    nodes.replies.length = 0
    call("x", 1, { prefix: "z" })
    for (let index = 2; index <= 300; index++) call("x", index, { prefix: "a" })
    expect(nodes.clientReplies.map(({ code }) => code)).toEqual(new Array(299).fill(undefined))
  })

  it("P8: is postponed once the reads of its index have produced 4 MiB", () => {
    const served: Array<string> = []
    const read = (_: Ledger, { prefix }: { readonly prefix: string }) => {
      served.push(prefix)
      return { all: prefix.repeat(900_000) }
    }
    const nodes = new SteppedGroup(makeLedger(script, { ...readable, read }), 1, "crash")
    for (let index = 1; index <= 8; index++)
      nodes.call(1, ask(index, { prefix: `${index}`, at: 1 }))
    nodes.call(1, put(1, { slot: 1, value: "a" }))
    expect(served.join("")).toBe("12345")
    nodes.settle()
    expect(served.join("")).toBe("12345678")
  })

  it("is reevaluated in round-robin order across clients", () => {
    const { nodes, call, take } = watching()
    for (const index of [1, 2, 3]) call("x", index, { prefix: `z${index}` })
    call("y", 1, { prefix: "z4" })
    take()
    decide(nodes, 1, 1)
    expect(take()).toEqual(["z1", "z4", "z2", "z3"])
  })

  it("stops waiting at its deadline or when its client cancels it", () => {
    const { nodes, call, waiting } = watching()
    call("x", 1, { prefix: "z" }, 500)
    call("y", 1, { prefix: "z" })
    nodes.input(1, {
      kind: "cancel",
      route: 1,
      session: makeSession("y".charCodeAt(0)),
      index: 101
    })
    nodes.atMs += 1_000
    decide(nodes, 1, 1)
    expect(waiting()).toBe(0)
  })
})

describe("a snapshot", () => {
  /** Builds a group in which nodes 1 and 2 have applied slots 1 to 3, and node 3 none. */
  const lagging = (): SteppedGroup => {
    const nodes = new SteppedGroup(spec, 3, "crash")
    for (const id of [1, 2]) nodes.cut(id, 3)
    decide(nodes, 1, 3)
    return nodes
  }
  const sendSnapshot = (nodes: SteppedGroup): void => nodes.transferState(3, nodes.snapshot(1))

  it("durably replaces the state and runs onSnapshotInstalled", () => {
    events.length = 0
    const nodes = lagging()
    sendSnapshot(nodes)
    expect(events).toEqual([["slots", 3, 3, 4]])
    expect(readLedger(nodes, 3)).toBe('3: {"all":"abc"}')
    nodes.boot(3)
    expect(readLedger(nodes, 3)).toBe('3: {"all":"abc"}')
    const installed = nodes.logs.get(3)!.flatMap(({ entries }) => entries)
    expect(installed.filter(({ kind }) => kind === "installed")).toHaveLength(1)
  })

  it("runs onSnapshotInstalled before any later index is applied", () => {
    events.length = 0
    const nodes = lagging()
    nodes.call(3, put(4, { slot: 4, value: "d" }))
    sendSnapshot(nodes)
    expect(events).toEqual([["slots", 3, 3, 4]])
    expect(readLedger(nodes, 3)).toBe('3: {"all":"abcd"}')
  })

  it("answers the reads that were waiting for an index that it covers", () => {
    const nodes = lagging()
    nodes.call(3, ask(1, { prefix: "", at: 2 }))
    expect(nodes.answers()).not.toContain('3: {"all":"abc"}')
    sendSnapshot(nodes)
    expect(nodes.answers()).toContain('3: {"all":"abc"}')
  })

  it("has the same digest on all nodes that have applied the same indexes", () => {
    const digests: Array<Uint8Array> = []
    const looking = makeLedger((context) => {
      const { index, bytes, digest } = context.recentSnapshot(context.lanes.slots.applied)
      if (index === 2) {
        expect(makeBlob(bytes, LIMITS.fetchChunkBytes).digest).toEqual(digest)
        digests.push(digest)
      }
      return script(context)
    }, readable)
    const nodes = new SteppedGroup(looking, 3, "crash")
    decide(nodes, 1, 3)
    expect(digests.length).toBeGreaterThanOrEqual(3)
    expect(new Set(digests.map(String)).size).toBe(1)
  })

  it("lets a node advance past a poisoned index", () => {
    const throwing = makeLedger((context) => {
      if (context.self === 3 && context.index === 2) throw new Error("no")
      return script(context)
    }, readable)
    const nodes = new SteppedGroup(throwing, 3, "crash")
    decide(nodes, 1, 3)
    expect(readLedger(nodes, 3)).toBe('3: {"all":"a"}')
    sendSnapshot(nodes)
    expect(readLedger(nodes, 3)).toBe('3: {"all":"abc"}')
  })

  it("is ignored if it is older than the current state or cannot be decoded", () => {
    const nodes = new SteppedGroup(spec, 3, "crash")
    decide(nodes, 1, 2)
    // A snapshot from a different version, which encoded the reply cache differently.
    const foreign = encodeState([0, { answers: new Map() }, ["x"]])
    nodes.transferState(3, { index: 1, bytes: new Uint8Array(3) })
    nodes.transferState(3, { index: 9, bytes: new Uint8Array(3) })
    nodes.transferState(3, { index: 9, bytes: foreign })
    expect(readLedger(nodes, 3)).toBe('3: {"all":"ab"}')
    expect(nodes.engines.get(3)!.status.counters).toMatchObject({ install_old: 1, ignored: 2 })
  })

  it("interrupts the Effect of a command that it covers", () => {
    const apply = () => ({ effect: () => () => undefined })
    const nodes = new SteppedGroup(makeLedger(script, { ...readable, apply }), 3, "crash")
    decide(nodes, 1, 1)
    const from = new SteppedGroup(spec, 3, "crash")
    decide(from, 1, 2)
    nodes.transferState(3, from.snapshot(1))
    const kinds = nodes.outputs.flatMap(({ from: id, output }) => (id === 3 ? [output.kind] : []))
    expect(kinds).toContain("interrupt")
    expect(readLedger(nodes, 3)).toBe('3: {"all":"ab"}')
  })
})
