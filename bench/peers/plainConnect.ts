/**
 * Bracha's broadcast without Quorate: every message is a Connect unary call over HTTP/2. It does
 * not encrypt, authenticate, retry or deduplicate, and a lost message leaks its call's votes.
 */
import { randomUUID } from "node:crypto"
import { once } from "node:events"
import { createServer } from "node:http2"
import { type ConnectRouter, createClient, type HandlerContext } from "@connectrpc/connect"
import { connectNodeAdapter, createConnectTransport } from "@connectrpc/connect-node"
import { defineSystem } from "quorate/bench"
import { ReliableBroadcast } from "../../apps/reliable-broadcast/gen/rb/v1/broadcast_pb.ts"
import { splitHostPort } from "../../src/platform-node/http2/http2Sessions.ts"

type Phase = "echo" | "ready"

interface Call {
  /** The voters, by value. */
  readonly votes: Record<Phase, Map<string, Set<string>>>
  readonly delivery: PromiseWithResolvers<{ text: string }>
  isReady: boolean
  /** The number of requests and votes that have yet to arrive. */
  missing: number
}

const getFaultsMax = (nodes: number): number => Math.floor((nodes - 1) / 3)

const dial = (address: string) =>
  createClient(
    ReliableBroadcast,
    createConnectTransport({ baseUrl: `http://${address}`, httpVersion: "2" })
  )

const makeRoutes = (self: string, addresses: ReadonlyArray<string>) => {
  const peers = addresses.filter((it) => it !== self).map(dial)
  const f = getFaultsMax(addresses.length)
  const quorum = Math.floor((addresses.length + f) / 2) + 1
  const calls = new Map<string, Call>()

  /** Returns the call to which a request or a vote belongs, and forgets it after the last one. */
  const receive = (id: string): Call => {
    const call = calls.get(id) ?? {
      votes: { echo: new Map(), ready: new Map() },
      delivery: Promise.withResolvers(),
      isReady: false,
      missing: 2 * addresses.length + 1
    }
    if (--call.missing > 0) calls.set(id, call)
    else calls.delete(id)
    return call
  }

  const forward = (phase: Phase, id: string, text: string): void => {
    for (const peer of peers) void peer[phase]({ text }, { headers: { call: id, from: self } })
    count(phase, id, self, text)
  }

  const count = (phase: Phase, id: string, from: string, text: string): void => {
    const call = receive(id)
    const voters = (call.votes[phase].get(text) ?? new Set<string>()).add(from)
    call.votes[phase].set(text, voters)
    if (phase === "ready" && voters.size >= quorum) call.delivery.resolve({ text })
    if (call.isReady || voters.size < (phase === "echo" ? quorum : f + 1)) return
    call.isReady = true
    forward("ready", id, text)
  }

  const serveVote =
    (phase: Phase) =>
    ({ text }: { text: string }, { requestHeader }: HandlerContext) => {
      count(phase, requestHeader.get("call")!, requestHeader.get("from")!, text)
      return {}
    }

  return (router: ConnectRouter) =>
    router.service(ReliableBroadcast, {
      broadcast: ({ text }, { requestHeader }) => {
        const id = requestHeader.get("call")!
        const { delivery } = receive(id)
        forward("echo", id, text)
        return delivery.promise
      },
      echo: serveVote("echo"),
      ready: serveVote("ready")
    })
}

export const plainConnect = defineSystem({
  serve: async ({ id, addresses, listen }) => {
    const routes = makeRoutes(addresses[id - 1]!, addresses)
    const server = createServer(connectNodeAdapter({ routes }))
    await once(server.listen(splitHostPort(listen)), "listening")
  },
  connect: async ({ addresses, payloadBytes }) => {
    const text = "a".repeat(payloadBytes)
    const clients: Array<ReadonlyArray<ReturnType<typeof dial>>> = []
    return (done, client) => {
      const headers = { call: randomUUID() }
      // Like Quorate's client, wait for enough replies to include a correct node's.
      let missing = getFaultsMax(addresses.length) + 1
      for (const node of (clients[client] ??= addresses.map(dial)))
        void node.broadcast({ text }, { headers }).then(() => --missing === 0 && done(false))
    }
  }
})
