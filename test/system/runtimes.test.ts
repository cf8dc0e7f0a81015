/** Runs nodes and clients on the runtimes that the documentation names, in an encrypted group. */
import { expect, it } from "vitest"
import { execute, getSourceArgs } from "../support/processes/program.ts"
import { RUNTIMES, type Runtime, RuntimeGroup } from "../support/processes/runtimeGroup.ts"

/** The second size spans many TLS records and HTTP/2 frames. */
const SIZES = ["10", "400000"]

/** Runs a client in the group's directory, and returns the line that it prints for each size. */
const run = async (group: RuntimeGroup, runtime: Runtime, file: string, ...args: Array<string>) => {
  const command = [...getSourceArgs(`test/support/programs/${file}.ts`), ...args, ...SIZES]
  const flags = runtime === "Deno" ? ["run", "--allow-net", "--allow-env", "--no-lock"] : []
  const options = { cwd: group.folder, env: { NO_COLOR: "1" } }
  return (await execute(RUNTIMES[runtime], [...flags, ...command], options)).trimEnd().split("\n")
}

it.each(["http2", "tcp", "unary"] as const)(
  "a node and the Quorate client on Bun work with Node.js peers over %s",
  async (transport) => {
    // Bun is in the middle, so that it both dials and accepts. Without faults, each node must vote.
    const group = await RuntimeGroup.on(["Node.js", "Bun", "Node.js"], { f: 0, transport })
    await group.startAll()
    expect(await run(group, "Bun", "quorateClient")).toEqual(["3", "3"])
    expect(await run(group, "Node.js", "quorateClient")).toEqual(["3", "3"])
  }
)

it("stock Connect clients on Bun and Deno call nodes on Bun and Node.js", async () => {
  const options = { f: 0, clients: "any", allowAnonymous: true } as const
  const group = await RuntimeGroup.on(["Bun", "Node.js"], options)
  await group.startAll()
  const clients = [
    ["Bun", "connect-node"],
    ["Bun", "connect-web"],
    ["Deno", "connect-web"]
  ] as const
  for (const address of group.addresses)
    for (const [runtime, library] of clients) {
      const delivered = await run(group, runtime, "stockClient", library, address)
      expect(delivered, `${library} on ${runtime}`).toEqual(["true", "true"])
    }
})
