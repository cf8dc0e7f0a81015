/** An epoch after the first continues the history of its predecessor or of a recovered log. */
import { readFileSync } from "node:fs"
import { Effect, Layer } from "effect"
import { type GroupConfig, StateMachine } from "quorate"
import { Paxos, paxos } from "quorate/paxos"
import { NodeGroup } from "quorate/platform-node"
import { assert, it } from "vitest"
import { Counter } from "../../examples/simplex/gen/simplex/v1/simplex_pb.ts"
import { runRecover } from "../support/cli.ts"
import { LONG_TIMEOUT } from "../support/eventually.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

/** A recovery multiplies the sum, which shows where it falls among the commands. */
const counter = StateMachine.make(Counter, {
  initial: () => ({ sum: 0 }),
  writes: { add: (state, { amount }) => ({ amount: (state.sum += amount) }) },
  onRecovered: (state) => {
    state.sum *= 10
  }
})

const add = async (group: GroupConfig, amount: number): Promise<number> => {
  const layer = Layer.provide(Paxos.layer, NodeGroup.layer(group))
  const call = StateMachine.client(Counter, Paxos).add({ amount }, LONG_TIMEOUT)
  return (await Effect.runPromise(Effect.provide(call, layer))).amount
}

it.each([false, true])("a second recovery preserves the first (new epoch: %s)", async (moves) => {
  const group = await SocketGroup.make({ size: 1, f: 0, durable: true })
  const recover = async (dataDir: string, file: string) => {
    await group.stop(1)
    const out = `${dataDir}-recovered`
    runRecover(["--data-dir", dataDir, "--out", out, "--group", file, "--id", "1"])
    const groupFile: GroupConfig = JSON.parse(readFileSync(`${out}.json`, "utf8"))
    const node = await group.deploy(1, paxos(counter), { groupFile, dataDir: out })
    return { node, out, groupFile }
  }
  await group.deploy(1, paxos(counter))
  // The second command carries the decision for the first into the log.
  for (const amount of [3, 0]) await add(group.config, amount)
  const { node, out, groupFile } = await recover(group.dataDir(1), group.groupFile)
  assert.strictEqual(await add(groupFile, 2), 32)
  if (moves) await Effect.runPromise(node.change({ ...groupFile, epoch: groupFile.epoch! + 1 }))
  await add(groupFile, 0)
  assert.strictEqual(await add((await recover(out, `${out}.json`)).groupFile, 0), 320)
})
