/** The gRPC health and reflection services, which probes and tools use. */
import { once } from "node:events"
import { type ClientHttp2Session, connect, constants, createServer } from "node:http2"
import type { AddressInfo } from "node:net"
import { fromBinary } from "@bufbuild/protobuf"
import { FileDescriptorProtoSchema } from "@bufbuild/protobuf/wkt"
import { Code, ConnectError, createClient } from "@connectrpc/connect"
import { createGrpcTransport } from "@connectrpc/connect-node"
import { Effect } from "effect"
import { describe, expect, it, onTestFinished } from "vitest"
import {
  Health,
  type HealthCheckResponse_ServingStatus,
  HealthCheckResponse_ServingStatusSchema as StatusSchema
} from "../../gen/grpc/health/v1/health_pb.ts"
import {
  ServerReflection,
  type ServerReflectionRequest
} from "../../gen/grpc/reflection/v1/reflection_pb.ts"
import { LIMITS } from "../../src/base/limits.ts"
import { AnonymousServer } from "../../src/platform-node/http2/anonymousRoutes.ts"
import { makeConnectTransport } from "../../src/platform-node/http2/connectTransport.ts"
import type { HostServices } from "../../src/runtime/transport/Transport.ts"
import { eventually } from "../support/eventually.ts"
import { findFreeAddress, makeHostServices } from "../support/network/connections.ts"
import { Kv, makeKv } from "../support/protocols/services.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const transport = (at: string) => createGrpcTransport({ baseUrl: `http://${at}` })
const getStatusName = (status: HealthCheckResponse_ServingStatus): string =>
  StatusSchema.value[status]!.name
const check = async (at: string, service: string): Promise<string> => {
  try {
    return getStatusName((await createClient(Health, transport(at)).check({ service })).status)
  } catch (error) {
    return Code[ConnectError.from(error).code]
  }
}

/** Watches a service's health, and records each status and how the stream ended. */
const watch = (at: string, service: string) => {
  const stopper = new AbortController()
  const seen: Array<string> = []
  const { signal } = stopper
  const stream = createClient(Health, transport(at)).watch({ service }, { signal })
  const ended = (async () => {
    for await (const { status } of stream) seen.push(getStatusName(status))
  })().then(
    () => seen.push("end"),
    (error: unknown) => seen.push(Code[ConnectError.from(error).code])
  )
  onTestFinished(() => stopper.abort())
  return { seen, ended, stop: () => stopper.abort() }
}

/** Opens a new watch stream and returns its first status or error code. */
const first = async (at: string): Promise<string> => {
  const watched = watch(at, "")
  await eventually(() => watched.seen.length > 0)
  watched.stop()
  return watched.seen[0]!
}

/** Creates a three-node group whose nodes can be started and stopped individually. */
const group = async () => {
  const made = await SocketGroup.make()
  const start = async (id: number) => {
    await made.run(id, made.node(id, makeKv()))
    return () => made.stop(id)
  }
  return { start, at: made.config.nodes[0]!.address }
}

describe("the gRPC health service", () => {
  it("reports SERVING for the node and its services only while it reaches a quorum", async () => {
    const { start, at } = await group()
    await start(1)
    const watched = watch(at, "kv.v1.Kv")
    await eventually(() => expect(watched.seen).toEqual(["NOT_SERVING"]))
    expect(await check(at, "")).toBe("NOT_SERVING")
    expect(await check(at, "grpc.health.v1.Health")).toBe("SERVING")
    const stop = await start(2)
    await eventually(() => expect(watched.seen).toEqual(["NOT_SERVING", "SERVING"]))
    expect(await check(at, "")).toBe("SERVING")
    expect(await check(at, "kv.v1.Kv")).toBe("SERVING")
    await stop()
    await eventually(() => expect(watched.seen).toEqual(["NOT_SERVING", "SERVING", "NOT_SERVING"]))
  })

  it("reports an unknown service as not found", async () => {
    const { start, at } = await group()
    await start(1)
    expect(await check(at, "kv.v1.Other")).toBe("NotFound")
    const watched = watch(at, "kv.v1.Other")
    await eventually(() => expect(watched.seen).toEqual(["SERVICE_UNKNOWN"]))
  })

  it("ends watch streams when the node stops, without delaying the shutdown", async () => {
    const { start, at } = await group()
    const stop = await start(1)
    const watched = watch(at, "")
    await eventually(() => expect(watched.seen).toEqual(["NOT_SERVING"]))
    await stop()
    await watched.ended
    expect(watched.seen).toEqual(["NOT_SERVING", "Unavailable"])
  })
})

/** Creates the services of a host that runs no node. */
const host = (more: Partial<HostServices>): HostServices => {
  const ignore = () => {}
  const events = { onPacket: ignore, onDrain: ignore, onGoAway: ignore, onClose: ignore }
  return { ...makeHostServices(() => events), ...more }
}
const serve = async (more: Partial<HostServices>, limits = LIMITS) => {
  const at = await findFreeAddress()
  const listener = await Effect.runPromise(makeConnectTransport(limits).listen(at, host(more)))
  onTestFinished(() => Effect.runPromise(listener.close))
  return at
}

describe("health watch streams", () => {
  it("are limited to clientLinksMax, and free their capacity when they end", async () => {
    const at = await serve({ isReady: () => true }, { ...LIMITS, clientLinksMax: 2 })
    const open = [watch(at, ""), watch(at, "")]
    await eventually(() => expect(open.map(({ seen }) => seen)).toEqual([["SERVING"], ["SERVING"]]))
    expect(await first(at)).toBe("Unavailable")
    open[0]!.stop()
    await eventually(async () => expect(await first(at)).toBe("SERVING"))
  })

  /** Starts a watch without a client library. */
  const raw = (session: ClientHttp2Session, query = "") => {
    const headers = { ":method": "POST", ":path": `/grpc.health.v1.Health/Watch${query}` }
    const stream = session.request({ ...headers, "content-type": "application/grpc" })
    stream.on("error", () => {})
    // An empty request: no compression, 0 bytes.
    stream.end(Buffer.alloc(5))
    return stream
  }
  it("count toward the limit regardless of their query string", async () => {
    const at = await serve({}, { ...LIMITS, clientLinksMax: 2 })
    const session = connect(`http://${at}`)
    onTestFinished(() => session.destroy())
    const statuses: Array<unknown> = []
    for (const query of ["?a", "?b", "?c"]) {
      const [headers] = await once(raw(session, query), "response")
      statuses.push(headers[":status"])
    }
    expect(statuses).toEqual([200, 200, 429])
  })

  it("do not count toward the limit if they end before the node serves them", async () => {
    const clients = new AnonymousServer(host({}), { ...LIMITS, clientLinksMax: 1 })
    // The node loads the library on the first request, whose client may disconnect meanwhile.
    let late = true
    const server = createServer((request, response) => {
      if (late)
        response.stream.once("close", () => clients.serve(request, response, { address: "" }))
      else clients.serve(request, response, { address: "" })
    })
    onTestFinished(() => void server.close())
    await once(server.listen(0, "127.0.0.1"), "listening")
    const session = connect(`http://127.0.0.1:${(server.address() as AddressInfo).port}`)
    onTestFinished(() => session.destroy())
    const asked = once(server, "request")
    const gone = raw(session)
    await asked
    gone.close(constants.NGHTTP2_CANCEL)
    await once(gone, "close")
    late = false
    const [headers] = await once(raw(session), "response")
    expect(headers[":status"]).toBe(200)
  })

  it("repeat the status periodically, so that proxies do not close them as idle", async () => {
    const at = await serve({ isReady: () => true }, { ...LIMITS, healthMs: 10, keepAliveMs: 50 })
    const { seen } = watch(at, "")
    await eventually(() => expect(seen).toEqual(["SERVING", "SERVING", "SERVING"]))
  })
})

type ReflectionRequest = ServerReflectionRequest["messageRequest"]

/** Sends reflection requests on one stream. Returns names, extension numbers or error codes. */
const queryReflection = async (at: string, ...asked: ReadonlyArray<ReflectionRequest>) => {
  const questions = (async function* () {
    for (const messageRequest of asked) yield { messageRequest }
  })()
  const answers: Array<ReadonlyArray<string | number>> = []
  const client = createClient(ServerReflection, transport(at))
  for await (const { messageResponse: it } of client.serverReflectionInfo(questions)) {
    if (it.case === "listServicesResponse") answers.push(it.value.service.map(({ name }) => name))
    else if (it.case === "errorResponse") answers.push([Code[it.value.errorCode]!])
    else if (it.case === "allExtensionNumbersResponse") answers.push(it.value.extensionNumber)
    else if (it.case === "fileDescriptorResponse") {
      const files = it.value.fileDescriptorProto
      answers.push(files.map((file) => fromBinary(FileDescriptorProtoSchema, file).name))
    }
  }
  return answers
}
const symbol = (value: string): ReflectionRequest => ({ case: "fileContainingSymbol", value })
const OPTIONS = "google.protobuf.MethodOptions"
const GRPC = ["grpc.health.v1.Health", "grpc.reflection.v1.ServerReflection"]
const KV_FILES = ["kv/v1/kv.proto", "google/protobuf/empty.proto", "quorate/v1/options.proto"]

describe("gRPC reflection", () => {
  it("describes services together with their imports", async () => {
    const { descriptor } = Kv
    const at = await serve({ services: [descriptor], reflectedServices: [descriptor] })
    const [services, file, method, none, nothing, extension, numbers, missing] =
      await queryReflection(
        at,
        { case: "listServices", value: "" },
        symbol("kv.v1.Kv"),
        symbol("kv.v1.Kv.Get"),
        symbol("kv.v1.None"),
        { case: undefined },
        {
          case: "fileContainingExtension",
          value: { $typeName: EXTENSION, containingType: OPTIONS, extensionNumber: 50_751 }
        },
        { case: "allExtensionNumbersOfType", value: OPTIONS },
        { case: "fileByFilename", value: "quorate/v1/none.proto" }
      )
    expect(services).toEqual(["kv.v1.Kv", ...GRPC])
    expect(file).toEqual(expect.arrayContaining(KV_FILES))
    expect(method).toEqual(file)
    expect([none, nothing, missing]).toEqual([["NotFound"], ["InvalidArgument"], ["NotFound"]])
    expect(extension).toEqual(["quorate/v1/options.proto", "google/protobuf/descriptor.proto"])
    expect(numbers).toEqual([50_751, 50_752, 50_753, 50_754, 50_756, 50_757])
  })

  it.each([
    ["lists the services that standard clients may call", true, ["kv.v1.Kv", ...GRPC]],
    ["hides the services that standard clients may not call", undefined, GRPC]
  ])("%s", async (_, allowAnonymous, services) => {
    const keyed = await SocketGroup.make({
      keys: true,
      clients: "any",
      ...(allowAnonymous && { allowAnonymous })
    })
    await keyed.deploy(1, makeKv())
    const address = keyed.address(1)
    expect(await queryReflection(address, { case: "listServices", value: "" })).toEqual([services])
    // Health checks require no key.
    expect(await check(address, "kv.v1.Kv")).toBe("NOT_SERVING")
  })
})
const EXTENSION = "grpc.reflection.v1.ExtensionRequest"
