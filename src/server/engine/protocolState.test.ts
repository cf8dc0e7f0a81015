/** Replay must never build a state that did not exist. See src/server/engine/protocolState.ts. */
import { describe, expect, it } from "vitest"
import { jsonCodec, makeProtocol } from "../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../test/support/stepped/steppedGroup.ts"
import type { StatefulSpec } from "./types/protocol.ts"

const STATEFUL: StatefulSpec = {
  state: () => ({ view: 0 }),
  volatile: () => ({ backoff: 0 }),
  record: jsonCodec,
  evolve: (state, record) => void Object.assign(state, record)
}

class Node extends SteppedGroup {
  private calls = 0

  constructor(changes: StatefulSpec = {}) {
    const protocol = makeProtocol(
      "p",
      {
        store: ["rpc", ({ message, persist, reply }) => [persist(message), reply({})]],
        set: ["rpc", ({ message, reply }) => [{ kind: "update", ...message }, reply({})]],
        read: ["rpc", ({ state, reply }) => reply(state)]
      },
      { ...STATEFUL, ...changes }
    )
    super(protocol, 1, "crash")
  }
  ask(method: string, message: object = {}): void {
    this.call(1, method, message, { index: ++this.calls })
  }
  read(): unknown {
    this.ask("read")
    return jsonCodec.decode(this.takeReplies().at(-1)!.reply.body)
  }
}

describe("volatile state", () => {
  it.each(["log", "checkpoint"])("is reset by a restart from the %s", (source) => {
    const node = new Node()
    node.ask("set", { field: "backoff", value: 6 })
    node.ask("store", { view: 7 })
    expect(node.read()).toEqual({ view: 7, backoff: 6 })
    if (source === "checkpoint") node.compact(1)
    node.restart(1)
    expect(node.read()).toEqual({ view: 7, backoff: 0 })
  })

  it("cannot be read by evolve", () => {
    const node = new Node({ evolve: (state) => void (state.view = state.backoff ?? "hidden") })
    node.ask("store")
    expect(node.read()).toEqual({ view: "hidden", backoff: 0 })
  })

  it("halts the node if evolve tries to write it", () => {
    const node = new Node()
    node.ask("store", { backoff: 6 })
    expect(node.hasHalted).toBe(true)
  })

  it("is the only state that the update directive can write", () => {
    const node = new Node()
    node.ask("set", { field: "view", value: 7 })
    expect(node.reports(1).join()).toContain(
      'updated field "view", which is not declared in "volatile"'
    )
    expect(node.read()).toEqual({ view: 0, backoff: 0 })
  })

  it("is rejected at startup if it shares a field with the durable state", () => {
    expect(() => new Node({ volatile: () => ({ view: 0 }) })).toThrow(
      'field "view" is in both "state" and "volatile"'
    )
  })
})
