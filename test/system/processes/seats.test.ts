/** Runs examples/seats with a bug, and then fixes it. release.test.ts follows its tutorial. */
import { cpSync, mkdirSync, symlinkSync, writeFileSync } from "node:fs"
import { createServer } from "node:net"
import { join } from "node:path"
import { Code, ConnectError, createClient } from "@connectrpc/connect"
import { createGrpcTransport } from "@connectrpc/connect-node"
import { expect, it, onTestFinished } from "vitest"
import { SeatSchema, Seats } from "../../../examples/seats/gen/seats/v1/seats_pb.ts"
import { ROOT, readSource } from "../../repository/sources.ts"
import { eventually, LONG_TIMEOUT } from "../../support/eventually.ts"
import {
  execute,
  findFreePorts,
  makeTempDir,
  Program,
  runSource
} from "../../support/processes/program.ts"

const FIXED = readSource("examples/seats/seats.ts").text
/** In this version, `hold` throws for two users after it has changed the state. */
const BUGGY = FIXED.replace("{ timeMs, setUntil }", "{ timeMs, setUntil, isOperator }").replace(
  "return { seat, user }",
  `if (user === "bug") throw new TypeError("a secret")
  if (user === "eve") {
    const details = [{ desc: Seats.method.hold.input, value: { seat } }]
    throw new ConnectError("no", Code.PermissionDenied, { "x-operator": isOperator }, details)
  }
  $&`
)

/** Copies the example to a project in which a test can replace its methods. */
const setUpCluster = async (size: number, flags: ReadonlyArray<string>) => {
  const cwd = makeTempDir()
  cpSync(join(ROOT, "examples/seats"), cwd, { recursive: true })
  writeFileSync(join(cwd, "package.json"), '{ "type": "module" }')
  mkdirSync(join(cwd, "node_modules"))
  symlinkSync(ROOT, join(cwd, "node_modules/quorate"))
  for (const name of ["effect", "@bufbuild", "@connectrpc"])
    symlinkSync(join(ROOT, "node_modules", name), join(cwd, "node_modules", name))

  const free = await findFreePorts(3 * size)
  const ports = Array.from({ length: size }, (_, at) => {
    const [link, http, grpc] = free.slice(3 * at)
    return { link, http, grpc }
  })
  const shared = {
    QUORATE_NODES: ports.map(({ link }) => `127.0.0.1:${link}`).join(","),
    QUORATE_SECRET: "a long and unguessable secret"
  }
  return {
    ports,
    bootstrap: () => runSource("cli/main.ts", ["bootstrap"], { env: shared }).ended,
    start: (methods: string) => {
      writeFileSync(join(cwd, "seats.ts"), methods)
      const args = ["--conditions=quorate-source", "server.ts", ...flags]
      return ports.map(({ http, grpc }, at) => {
        const env = {
          ...shared,
          QUORATE_ID: `${at + 1}`,
          QUORATE_DATA_DIR: `data-${at + 1}`,
          PORT: `${http}`,
          GRPC_PORT: `${grpc}`
        }
        return new Program(process.execPath, args, { cwd, env })
      })
    },
    grpc: (id: number) => {
      const baseUrl = `http://127.0.0.1:${ports[id - 1]!.grpc}`
      const defaultTimeoutMs = LONG_TIMEOUT.timeoutMs
      return createClient(Seats, createGrpcTransport({ baseUrl, defaultTimeoutMs }))
    },
    curl: async (id: number, method: string, request: object, key = "") => {
      const url = `127.0.0.1:${ports[id - 1]!.http}/seats.v1.Seats/${method}`
      const headers = [`Idempotency-Key: ${key}`, `Connect-Timeout-Ms: ${LONG_TIMEOUT.timeoutMs}`]
      const args = [url, "--json", JSON.stringify(request), ...headers.flatMap((it) => ["-H", it])]
      return JSON.parse(await execute("curl", args))
    }
  }
}

const waitForAll = (nodes: ReadonlyArray<Program>, pattern: RegExp) =>
  Promise.all(nodes.map((node) => node.prints(pattern)))

it.each([
  ["Multi-Paxos", 3, []],
  ["PBFT", 4, ["--pbft"]]
])("a service on %s survives a bug and its fix", async (_, size, flags) => {
  const { bootstrap, start, grpc, curl } = await setUpCluster(size, flags)
  const buggy = start(BUGGY)
  expect(await bootstrap()).toMatchObject({ code: 0 })
  await waitForAll(buggy, /serving HTTP/)

  const held = { seat: "A1", user: "ann" }
  const headers = { "Idempotency-Key": "order-17" }
  expect(await curl(1, "Hold", held, "order-17")).toEqual(held)
  expect(await grpc(2).hold(held, { headers })).toMatchObject(held)
  expect(await curl(3, "Hold", held)).toEqual({ code: "already_exists", message: "A1 is taken" })

  const denied = await grpc(1).hold({ seat: "B1", user: "eve" }).then(undefined, ConnectError.from)
  expect.assert.instanceOf(denied, ConnectError)
  expect(denied).toMatchObject({ code: Code.PermissionDenied, rawMessage: "no" })
  expect(denied.findDetails(SeatSchema)).toMatchObject([{ seat: "B1" }])
  // The gateway has the cluster's secret, which would make its own calls an operator's.
  expect(denied.metadata.get("x-operator")).toBe("false")

  const failed = await curl(2, "Hold", { seat: "B1", user: "bug" })
  expect(failed).toEqual({ code: "internal", message: "internal error" })
  const booked = { seat: "B1", user: "bob" }
  expect(await grpc(3).hold(booked)).toMatchObject(booked)
  expect(await grpc(1).confirm(booked)).toMatchObject(booked)
  await eventually(async () => (await grpc(2).get({ seat: "A1" })).user === "", 500)

  await waitForAll(buggy, /threw: TypeError: a secret/)
  await Promise.all(buggy.map((node) => node.stop("SIGKILL")))
  const fixed = start(FIXED)
  await waitForAll(fixed, /serving HTTP/)
  expect(await curl(1, "Get", { seat: "B1" })).toEqual(booked)
  expect(await grpc(3).hold(held, { headers })).toMatchObject(held)
  expect(await curl(2, "Get", { seat: "A1" })).toEqual({ seat: "A1" })
  const retried = { seat: "B2", user: "bug" }
  expect(await curl(2, "Hold", retried)).toEqual(retried)

  // Node 3 still has an open gRPC connection.
  expect(await fixed[2]!.stop("SIGTERM")).toMatchObject({ code: 0 })
})

it("a node of the service explains in one line that its HTTP port is taken", async () => {
  const { ports, bootstrap, start } = await setUpCluster(1, [])
  const other = createServer().listen(ports[0]!.grpc, "127.0.0.1")
  onTestFinished(() => void other.close())
  const [node] = start(FIXED)
  void bootstrap()
  const { code, stderr } = await node!.ended
  expect(code).toBe(1)
  expect(stderr).toMatch(/address already in use .*; check HOST, PORT and GRPC_PORT\n$/)
})
