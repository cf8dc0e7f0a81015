import { expect, it } from "vitest"
import { jsonCodec, makeProtocol } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { getMethodId } from "../../../wire/messages/message.ts"

const protocol = makeProtocol(
  "p",
  {
    run: [
      "multiparty",
      ({ message, call, apply }) => apply([{ command: message, call }], { index: call.index })
    ]
  },
  {
    lanes: { log: { window: 8 } },
    stateMachine: { command: jsonCodec, initial: () => ({}), apply: () => ({}) }
  }
)

it("executedOperations omits the operations that a restart replays", () => {
  const group = new SteppedGroup(protocol, 1, "crash")
  const count = () =>
    group.engines.get(1)!.state.handlers.protocols.get(getMethodId("p"))!.calls.executedOperations
  for (const index of [1, 2]) group.callAll("run", {}, { index })
  expect(count()).toBe(2)
  group.restart(1)
  group.callAll("run", {}, { index: 3 })
  expect(count()).toBe(1)
})
