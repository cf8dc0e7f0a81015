/** An operator finds and ends stuck calls on real nodes, whose logs, metrics and spans agree. */
import { readFileSync, statSync } from "node:fs"
import { join } from "node:path"
import { Code, createClient } from "@connectrpc/connect"
import { createConnectTransport } from "@connectrpc/connect-node"
import { Effect, Exit, Layer, Logger, Tracer } from "effect"
import { NodeGroup } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { describe, expect, it } from "vitest"
import { runQuorate } from "../support/cli.ts"
import { eventually, LONG_TIMEOUT } from "../support/eventually.ts"
import { broadcastDescriptor, ReliableBroadcast } from "../support/protocols/services.ts"
import { change, makeChangingGroup, waitForOldEpochs } from "../support/sockets/changingGroup.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const ECHO = "rb.v1.ReliableBroadcast/Echo"

const broadcast = (text: string) =>
  ReliableBroadcast.use((it) => it.broadcast({ text }, LONG_TIMEOUT))

/** The message says how its booking goes wrong on node 1, until the ledger is repaired. */
const makeLedger = () => {
  const ledger = { isRepaired: false, attempts: 0, booked: [] as Array<string> }
  const protocol = ReliableBroadcast.protocol({
    broadcast: ({ message, forward }) => forward.echo(message),
    echo: {
      agreed: ({ votes: { value }, self, reply }) =>
        Effect.gen(function* () {
          ledger.attempts++
          if (value.text === "large") return reply({ text: "x".repeat(1_100_000) })
          if (self !== 1) return reply({})
          if (!ledger.isRepaired && value.text === "hangs") yield* Effect.never
          if (!ledger.isRepaired)
            yield* Effect.fail(new Error("", { cause: new Error("constraint failed") }))
          ledger.booked.push(value.text)
          return reply({})
        })
    },
    ready: () => []
  })
  return { ledger, protocol }
}

const setUp = async (text: string) => {
  const test = await makeChangingGroup({ size: 4 })
  const { ledger, protocol } = makeLedger()
  const file = test.makeFile(1, [1, 2, 3])
  const nodes = await Promise.all([1, 2, 3].map((id) => test.start(id, file, protocol)))
  const exit = await test.connect(ReliableBroadcast.layer, file).runPromiseExit(broadcast(text))
  const calls = (...args: Array<string>) =>
    runQuorate(["calls", ...args, "--data-dir", test.group.dataDir(1)])
  const list = async (pattern: RegExp) => {
    await eventually(async () => expect((await calls("list")).stdout).toMatch(pattern))
    return (await calls("list")).stdout.split(" ")[0]!
  }
  return { ...test, ledger, protocol, file, nodes, exit, calls, list }
}

describe("quorate calls", () => {
  it("shows a hanging Effect, as the log and the metrics do, and retries it", async () => {
    const { ledger, calls, list, logs, readMetrics } = await setUp("hangs")
    const key = await list(/Broadcast, open for \d+ s\n.*"hangs"}\n.*voted 1.*\n.*Echo: running;/)
    await logs(new RegExp(`slow Effect: the Effect of ${ECHO} .*call ${key}`))
    expect(readMetrics()).toMatch(/node_effects\{.*node="1",state="running"\} 1/)
    expect(readMetrics()).toMatch(/oldest_effect_seconds\{.*node="1",handler=".*Echo"\} [1-9]/)
    ledger.isRepaired = true
    expect(await calls("retry")).toMatchObject({ code: 0, stdout: "retrying 1 Effect\n" })
    await list(/^0 open calls\n$/)
    expect(ledger.booked).toEqual(["hangs"])
  })

  it("discards a parked Effect durably on a node that has no quorum", async () => {
    const { group, start, file, protocol, calls, list, logs, readMetrics } = await setUp("fails")
    const key = await list(/last error: .*constraint failed/)
    await logs(new RegExp(`effect_failed: call ${key}: the Effect of ${ECHO}`))
    await Promise.all([group.stop(2), group.stop(3)])
    for (let starts = 2; starts <= 3; starts++) {
      await start(1, file, protocol)
      await list(new RegExp(`[1-9]\\d* attempts?; started by ${starts} of`))
    }
    await start(1, file, protocol)
    await list(/parked; next attempt in \d+ s; 0 attempts; started by 3 of/)
    expect(await calls("discard", key, `${key}0`)).toMatchObject({
      code: 1,
      stderr: expect.stringContaining(`cannot discard ${key}0`)
    })
    expect(await calls("discard", key)).toMatchObject({ code: 0, stdout: "discarded 1 call\n" })
    await logs(new RegExp(`call discarded: an operator ended ${key}`))
    await start(1, file, protocol)
    expect((await calls("list")).stdout).not.toContain("Effect")
    expect(readMetrics()).toMatch(/gaps_total\{.*node="1"\} 1/)
  })

  it("discards an Effect of an old epoch, which can then end", async () => {
    const { start, makeFile, protocol, nodes, calls, list } = await setUp("hangs")
    const next = makeFile(2, [1, 2, 3, 4])
    await change([...nodes, await start(4, next, protocol)], next)
    await waitForOldEpochs(nodes[0]!, [{ number: 1, waitingFor: "effects" }])
    await calls("discard", await list(/running/))
    await waitForOldEpochs(nodes[0]!, [])
  })

  it("discards a standard client's call, whose shared session serves later calls", async () => {
    const group = await SocketGroup.make({ size: 1, f: 0, durable: true })
    const { ledger, protocol } = makeLedger()
    await group.deploy(1, protocol)
    const calls = (...args: Array<string>) =>
      runQuorate(["calls", ...args, "--data-dir", group.dataDir(1)])
    const baseUrl = `http://${group.address(1)}`
    const transport = createConnectTransport({ baseUrl, httpVersion: "2" })
    const client = createClient(broadcastDescriptor, transport)
    const stuck = client.broadcast({ text: "hangs" }).catch((error: unknown) => error)
    await eventually(() => ledger.attempts > 0)
    ledger.isRepaired = true
    await client.broadcast({ text: "before" })
    await calls("discard", (await calls("list")).stdout.split(" ")[0]!)
    expect(await stuck).toMatchObject({
      code: Code.Unknown,
      message: expect.stringContaining("an operator discarded it")
    })
    await client.broadcast({ text: "after" })
    expect(ledger.booked).toEqual(["before", "after"])
  })

  it("obeys only the holder of the node's own data directory", async () => {
    const { group, calls, list } = await setUp("hangs")
    const key = await list(/running/)
    const getPath = (id: number) => join(group.dataDir(id), "operator.json")
    const [own, other] = [1, 2].map((id) => JSON.parse(readFileSync(getPath(id), "utf8")))
    expect(statSync(getPath(1)).mode & 0o777).toBe(0o600)
    for (const headers of [{}, { authorization: `Bearer ${other.token}` }]) {
      const body = JSON.stringify({ action: "discard", keys: [key] })
      const response = await fetch(`http://127.0.0.1:${own.port}`, {
        method: "POST",
        headers,
        body
      })
      expect(response.status).toBe(401)
    }
    await list(/running/)
    await group.stop(1)
    expect((await calls("list")).stderr).toContain("no node is running")
  })
})

it("quorate status names a protocol mismatch until it is undone", async () => {
  const { start, makeFile, getStatus } = await makeChangingGroup({ size: 3 })
  const { protocol } = makeLedger()
  const methods = protocol.spec.methods.map((it) => ({ ...it, signed: it.fullName === ECHO }))
  const file = makeFile(1, [1, 2, 3])
  await Promise.all([start(1, file, protocol), start(2, file, protocol)])
  await start(3, file, { ...protocol, spec: { ...protocol.spec, methods } })
  const note = `last refusal: protocol mismatch: ${ECHO} has`
  await eventually(async () =>
    expect(await getStatus(file)).toMatch(new RegExp(`node 3\\)\n +${note}`))
  )
  await start(3, file, protocol)
  await eventually(async () => expect(await getStatus(file)).not.toContain(note))
})

it("an Effect whose reply is too large runs once, and fails its call with the reason", async () => {
  const { ledger, exit, list } = await setUp("large")
  expect(String(exit)).toMatch(/Echo .*1100004 bytes/)
  await list(/^0 open calls/)
  expect(ledger.attempts).toBeLessThanOrEqual(3)
})

it("the spans of an unfinished call fail, and name its Effect", async () => {
  const spans: Array<Tracer.NativeSpan> = []
  const tracer = Layer.succeed(
    Tracer.Tracer,
    Tracer.make({ span: (options) => spans[spans.push(new Tracer.NativeSpan(options)) - 1]! })
  )
  const group = await SocketGroup.make({ size: 1, f: 0 })
  const { ledger, protocol } = makeLedger()
  const member = NodeGroup.layerMember(group.groupFile, 1)
  await group.run(1, Layer.provide(Replica.layer(protocol), [member, tracer, Logger.layer([])]))
  const client = Layer.provide(ReliableBroadcast.layer, NodeGroup.layerFile(group.groupFile))
  group
    .makeRuntime(Layer.provideMerge(client, tracer))
    .runFork(Effect.withSpan(broadcast("fails"), "test"))
  await eventually(() => ledger.attempts > 1)
  await group.stop(1)
  const own = spans.filter(({ attributes }) => attributes.has("quorate.node"))
  expect(own.map(({ status }) => status._tag === "Ended" && status.exit)).toEqual([
    Exit.fail("unfinished"),
    Exit.fail("unfinished")
  ])
  expect(Object.fromEntries(own[0]!.attributes)).toMatchObject({
    "quorate.effect.handler": ECHO,
    "quorate.effect.error": expect.stringContaining("constraint failed")
  })
})
