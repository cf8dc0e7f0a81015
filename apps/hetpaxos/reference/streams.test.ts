import { once } from "node:events"
import { connect } from "node:http2"
import { expect, it, onTestFinished } from "vitest"
import { runRole } from "../../../apps/hetpaxos/reference/main.ts"
import { hashValue } from "../../../apps/hetpaxos/reference/message.ts"
import { Streams } from "../../../apps/hetpaxos/reference/streams.ts"
import {
  A,
  B,
  C,
  D,
  EVE,
  makeAcceptor,
  makeConfig,
  makeListener,
  proposeValue
} from "../../../test/support/hetpaxos/referenceNodes.ts"

const YEAR_2100 = 4_102_444_800
const hostname = "127.0.0.1"

it("acceptors decide over streams and ignore a proposal with a future timestamp", async () => {
  const stop = new AbortController()
  onTestFinished(() => stop.abort())
  const acceptors = [A, B, C, D].map((rank) => makeAcceptor(EVE, rank))
  const nodes = acceptors.map((one) => new Streams(one, stop.signal))
  const ports = await Promise.all(nodes.map((node) => node.listen({ hostname, port: 0 })))
  for (const [i, node] of nodes.entries())
    for (const port of ports.slice(0, i)) void node.dial({ hostname, port })

  const future = proposeValue("w", YEAR_2100)
  const early = new Streams(makeListener(EVE), stop.signal)
  for (const port of ports) void early.dial({ hostname, port })
  early.receive(future)

  // The learner and the proposer both return once Eve has decided.
  const config = makeConfig(ports, "v")
  const learner = runRole("learner", config, new AbortController())
  await runRole("proposer", config, new AbortController())
  await learner
  for (const { known } of acceptors) {
    const proposals = known.filter(({ signer }) => signer === undefined)
    expect(new Set(proposals.map(({ ballot }) => ballot.value))).toEqual(new Set([hashValue("v")]))
  }
})

it("an idle acceptor ends a stream whose deadline had passed on arrival", async () => {
  const stop = new AbortController()
  const port = await new Streams(makeAcceptor(EVE, A), stop.signal).listen({ hostname, port: 0 })
  const session = connect(`http://${hostname}:${port}`)
  onTestFinished(() => {
    session.destroy()
    stop.abort()
  })
  const request = session.request({
    ":method": "POST",
    ":path": "/hetpaxosref.Acceptor/StreamConsensusMessages",
    "content-type": "application/grpc",
    "grpc-timeout": "0m"
  })
  const [trailers] = await once(request.end().resume(), "trailers")
  expect(trailers).toHaveProperty("grpc-status")
})

it.each(["stop", "end"] as const)("a reader that waits for messages ends on %s", async (cause) => {
  const controllers = { stop: new AbortController(), end: new AbortController() }
  const streams = new Streams(makeAcceptor(EVE, A), controllers.stop.signal)
  const waiting = streams.messages(controllers.end.signal).next()
  controllers[cause].abort()
  expect(await waiting).toEqual({ done: true, value: undefined })
})
