/** Checks the HTTP behavior that every recipe in docs/services/frameworks.md must have. */
import { once } from "node:events"
import { request } from "node:http"
import { connect } from "node:net"
import { json } from "node:stream/consumers"
import { expect, onTestFailed } from "vitest"
import { eventually } from "../../../../../test/support/eventually.ts"
import { findFreePorts, type Program } from "../../../../../test/support/processes/program.ts"
import type { Project } from "./project.ts"

export interface Server {
  readonly program: Program
  readonly port: number
  readonly url: string
}

const isListening = (port: number): Promise<boolean> => {
  const socket = connect(port, "127.0.0.1")
  return once(socket, "connect")
    .then(Boolean, () => false)
    .finally(() => socket.destroy())
}

/** Starts a group with one replica for each command, and waits until all servers are listening. */
export const startServers = async (
  project: Project,
  commands: ReadonlyArray<string>
): Promise<ReadonlyArray<Server>> => {
  const ports = await findFreePorts(2 * commands.length)
  const NODES = String(ports.slice(commands.length).map((port) => `127.0.0.1:${port}`))
  const servers = commands.map((command, at) => {
    const port = ports[at]!
    const program = project.start(command, { NODES, ID: `${at + 1}`, PORT: `${port}` })
    onTestFailed(() => console.log(`replica ${at + 1}:\n${program.stdout}${program.stderr}`))
    return { program, port, url: `http://127.0.0.1:${port}` }
  })
  const hasExited = () => servers.some(({ program }) => program.child.exitCode !== null)
  for (const { port } of servers) await eventually(() => hasExited() || isListening(port), 100)
  expect(hasExited(), "a server exited").toBe(false)
  return servers
}

/** Posts a booking. A string is sent as it is, and any other order as JSON. */
export const book = async ({ url }: Server, order: unknown, key?: string) => {
  const response = await fetch(`${url}/bookings`, {
    method: "POST",
    headers: { "Content-Type": "application/json", ...(key && { "Idempotency-Key": key }) },
    body: typeof order === "string" ? order : JSON.stringify(order)
  })
  const isJson = response.headers.get("Content-Type")?.includes("json")
  return { status: response.status, body: await (isJson ? response.json() : response.text()) }
}

/** Books seat A1, and checks the retry and each rejection at every server. */
export const checkResponses = async (servers: ReadonlyArray<Server>): Promise<void> => {
  const order = { seat: "A1", user: "ann" }
  for (const server of servers) {
    expect(await book(server, order, "first")).toEqual({ status: 201, body: order })
    expect(await book(server, order)).toMatchObject({
      status: 409,
      body: { code: "aborted", message: "A1 is taken" }
    })
    expect(await book(server, { seat: 1, user: "ann" })).toMatchObject({
      status: 400,
      body: { code: "invalid_argument", message: expect.stringContaining("seat") }
    })
    expect(await book(server, "{")).toMatchObject({ status: 400 })
    expect(await book(server, { ...order, seat: "A2" }, "first")).toMatchObject({ status: 422 })
  }
}

/** Sends SIGTERM during a request, and checks that the request succeeds and the process exits. */
const checkShutdown = async ({ program, port, url }: Server, exit: object): Promise<void> => {
  const headers = { "Content-Type": "application/json", Expect: "100-continue" }
  const pending = request(`${url}/bookings`, { method: "POST", headers, agent: false })
  const responded = once(pending, "response")
  await once(pending, "continue")
  program.child.kill("SIGTERM")
  await eventually(async () => !(await isListening(port)))
  const order = { seat: `B${port}`, user: "bob" }
  pending.end(JSON.stringify(order))
  const [response] = await responded
  expect([response.statusCode, await json(response)]).toEqual([201, order])
  await eventually(() => (program.child.exitCode ?? program.child.signalCode) !== null)
  expect(await program.ended).toMatchObject(exit)
}

/**
 * Stops three servers one by one, and checks the last server's response without a majority.
 * @param exits how the first two processes end. A process that does not call `process.exit` can
 * exit with code 0 only if it has stopped its replica.
 */
export const checkShutdowns = async (
  [first, second, last]: ReadonlyArray<Server>,
  exits: readonly [object, object] = [{ code: 0 }, { code: 0 }]
): Promise<void> => {
  await checkShutdown(first!, exits[0])
  await checkShutdown(second!, exits[1])
  expect(await book(last!, { seat: "C1", user: "cy" })).toMatchObject({
    status: 504,
    body: { code: "unknown" }
  })
}
