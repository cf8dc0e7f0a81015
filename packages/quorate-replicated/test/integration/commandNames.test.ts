/** A command can have any name, even that of a replica's member or of a JavaScript hook. */
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { LONG_TIMEOUT } from "../../../../test/support/eventually.ts"
import { SocketGroup } from "../../../../test/support/sockets/socketGroup.ts"
import { SILENT } from "../../../../test/support/telemetry/logLines.ts"
import { connect, formatMetrics, replicated } from "../../src/index.ts"

const NAMES = [
  ...["stop", "close", "read", "state", "changes", "metrics", "commands"],
  ...["then", "toJSON", "toString", "constructor", "hasOwnProperty", "__proto__"]
]

const createState = () => ({ calls: [] as Array<string> })
const makeCommand = (name: string) => (state: ReturnType<typeof createState>, input: string) => {
  state.calls.push(name)
  return `${name} ${input}`
}
const service = replicated({
  name: "names",
  state: createState,
  commands: Object.fromEntries(NAMES.map((name) => [name, makeCommand(name)]))
})

let group: SocketGroup
let nodes: ReadonlyArray<Awaited<ReturnType<typeof service.start>>>
let clients: ReadonlyArray<ReturnType<typeof service.connect>>

beforeAll(async () => {
  group = await SocketGroup.make({ size: 2, autoClose: false })
  const options = { nodes: group.addresses, logger: SILENT }
  nodes = await Promise.all(
    group.ids.map((id) => service.start({ ...options, id, dataDir: group.dataDir(id) }))
  )
  clients = [service.connect(options), connect<typeof service>({ ...options, name: "names" })]
})
afterAll(async () => {
  await Promise.all(clients.map((client) => client.close()))
  await Promise.all(nodes.map((node) => node.stop()))
  await group.close()
})

const readCalls = () => nodes[0]!.read(({ calls }) => calls, LONG_TIMEOUT)

// One of the two replicas is the leader, and the other is a follower.
describe.each([
  ["replica 1", () => nodes[0]!],
  ["replica 2", () => nodes[1]!],
  ["a remote client", () => clients[0]!],
  ["a remote client that has only the service's type", () => clients[1]!]
])("%s", (_, getCaller) => {
  it.each(NAMES)("calls a command named %s", async (name) => {
    const caller = getCaller()
    expect(await caller.commands[name]!("ann", LONG_TIMEOUT)).toBe(`${name} ann`)
    expect(formatMetrics(caller)).toContain(`command="${name}",outcome="ok"} 1`)
  })

  it("calls no command when it is awaited or serialized", async () => {
    const [caller, before] = [getCaller(), await readCalls()]
    expect((await Promise.resolve(caller)) === caller).toBe(true)
    expect(JSON.parse(JSON.stringify(caller))).not.toHaveProperty("commands")
    expect(await readCalls()).toEqual(before)
  })

  it("has commands that can be awaited, although one of them is named then", async () => {
    const { commands } = getCaller()
    expect((await Promise.resolve<unknown>(commands)) === commands).toBe(true)
    expect(await commands["then"]!("ann", LONG_TIMEOUT)).toBe("then ann")
  })
})

it("a name that every object inherits is not a command unless the service defines it", async () => {
  for (const { commands } of [nodes[0]!, clients[0]!]) expect("valueOf" in commands).toBe(false)
  const inherited: string = "valueOf"
  const call = clients[1]!.commands[inherited]!("ann", LONG_TIMEOUT)
  await expect(call).rejects.toThrow('has no command "valueOf"')
})
