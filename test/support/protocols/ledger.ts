import type {
  ProtocolSpec,
  StatefulSpec,
  StateMachineSpec
} from "../../../src/server/engine/types/protocol.ts"
import { Table } from "../../../src/state/Table.ts"
import { jsonCodec, makeProtocol, makeRequest } from "../stepped/jsonProtocol.ts"
import type { SteppedGroup } from "../stepped/steppedGroup.ts"

/** A command that appends `value` and returns the previous value. */
export interface Put {
  readonly value: string
}
/** All values, keyed by position. */
export type Ledger = Table<string>

/**
 * Creates a protocol whose handlers return whatever directives `script` derives from the message.
 * Its state machine appends every value to a ledger.
 */
export const makeLedger = (
  script: (context: any) => unknown,
  application: Partial<StateMachineSpec> = {},
  stateful: Partial<StatefulSpec> = {}
): ProtocolSpec =>
  makeProtocol(
    "ledger",
    {
      put: [
        "multiparty",
        ({ message, call, forward }) =>
          forward.slot({ ...message, session: call.session, call: call.index })
      ],
      ask: ["rpc", (context) => script(context)],
      slot: [
        "phase",
        { lane: "slots", index: (m) => m.slot, round: (m) => m.round ?? 0, each: script }
      ]
    },
    {
      lanes: { slots: { window: 8, rounds: 4 } },
      stateMachine: {
        command: jsonCodec,
        initial: (): Ledger => new Table(),
        tentative: true,
        apply: (state: Ledger, { value }: Put) => write(state, value),
        ...application
      },
      ...stateful
    }
  )

export const write = (state: Ledger, value: string) => {
  const last = state.size - 1
  state.set(formatPosition(last + 1), value)
  return { before: state.get(formatPosition(last)) ?? "" }
}
const formatPosition = (at: number): string => String(at).padStart(6, "0")
export const formatLedger = (state: Ledger): string =>
  Array.from(state.entries(), ([, value]) => value).join("")

/** Returns the request for call `index`. `message` specifies the slot and the directives. */
export const put = (index: number, message: object) =>
  makeRequest("ledger", "put", message, { index })
export const ask = (index: number, message: object) =>
  makeRequest("ledger", "ask", message, { index: 100 + index })

/** Returns the `decided` entries in a node's log. */
export const getDecisions = (nodes: SteppedGroup, id: number) =>
  nodes.logs
    .get(id)!
    .flatMap(({ entries }) => entries)
    .filter((entry) => entry.kind === "decided")

/** Adds a `read` query to the ledger's state machine. */
export const readable: Partial<StateMachineSpec> = {
  read: (state: Ledger, { prefix }: { prefix: string }) => ({ all: prefix + formatLedger(state) })
}
