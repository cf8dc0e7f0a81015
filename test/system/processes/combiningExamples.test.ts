/** The examples' servers combine differing replies for a standard client. */
import { createClient } from "@connectrpc/connect"
import { createConnectTransport } from "@connectrpc/connect-node"
import { expect, it } from "vitest"
import { AllReduce } from "../../../examples/allreduce/gen/allreduce/v1/allreduce_pb.ts"
import { Register } from "../../../examples/register/gen/register/v1/register_pb.ts"
import { Storage } from "../../../examples/storage/gen/storage/v1/storage_pb.ts"
import { eventually } from "../../support/eventually.ts"
import { ProcessGroup, waitUntilListening } from "../../support/processes/processGroup.ts"
import { runSource } from "../../support/processes/program.ts"

const SINGLE_NODE = { headers: { "Quorate-Single-Node": "true" } }

/** Starts two nodes, so that every quorum contains both. Returns a transport to each. */
const start = async (example: string, durable: boolean) => {
  const { ids, folder, addresses } = await ProcessGroup.make({ size: 2, f: 0, durable })
  const server = `examples/${example}/server.ts`
  await waitUntilListening(ids.map((id) => runSource(server, [`${id}`], { cwd: folder })))
  return addresses.map((at) =>
    createConnectTransport({ baseUrl: `http://${at}`, httpVersion: "1.1" })
  )
}

it("storage returns the newest entry", async () => {
  const [first, second] = (await start("storage", true)).map((it) => createClient(Storage, it))
  await eventually(() => second!.write({ key: "a", value: "new", timeMs: 1 }, SINGLE_NODE), 100)
  await eventually(async () => expect((await first!.read({ key: "a" })).value).toBe("new"), 100)
})

it("register returns the newest value", async () => {
  const [first, second] = (await start("register", true)).map((it) => createClient(Register, it))
  await eventually(() => second!.update({ number: 7 }, SINGLE_NODE), 100)
  await eventually(async () => expect((await first!.query({})).number).toBe(7), 100)
})

it("allreduce returns a status and the mean loss", async () => {
  const workers = (await start("allreduce", false)).map((it) => createClient(AllReduce, it))
  for (const worker of workers)
    await eventually(async () => expect((await worker.getStatus({})).step).toBe(0), 100)
  const [a, b] = await Promise.all(workers.map((it) => it.compute({}, SINGLE_NODE)))
  expect((await workers[0]!.compute({})).loss).toBe((a!.loss + b!.loss) / 2)
})
