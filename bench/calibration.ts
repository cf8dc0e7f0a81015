/** Systems whose behavior is known, against which the tests validate `quorate bench`. */
import { once } from "node:events"
import { connect, createServer } from "node:net"
import { defineExperiment, defineSystem } from "quorate/bench"
import { splitHostPort } from "../src/platform-node/http2/http2Sessions.ts"

/** Serves one call at a time in 10 ms, and replies 40 ms later. A call or a reply is one byte. */
const queue = defineSystem({
  serve: async ({ listen }) => {
    let idleMs = 0
    const server = createServer({ noDelay: true }, (socket) => {
      socket.on("data", (calls) => {
        for (const _ of calls) {
          idleMs = Math.max(idleMs, performance.now()) + 10
          setTimeout(() => socket.write("r"), idleMs + 40 - performance.now())
        }
      })
    })
    await once(server.listen(splitHostPort(listen)), "listening")
  },
  connect: async ({ addresses }) => {
    const socket = connect({ ...splitHostPort(addresses[0]!), noDelay: true })
    const pending: Array<(failed: boolean) => void> = []
    socket.on("data", ({ length }) => pending.splice(0, length).map((done) => done(false)))
    return (done) => void (pending.push(done) && socket.write("c"))
  }
})

/** Its client spends 2 ms of CPU time on each call. */
const slowClient = defineSystem({
  serve: async () => {},
  connect: async () => (done) => {
    for (const endMs = performance.now() + 2; performance.now() < endMs;);
    setImmediate(done, false)
  }
})

const crashing = defineSystem({
  serve: async () => void setTimeout(() => JSON.parse("not JSON"), 100),
  connect: async () => (done) => void setTimeout(done, 1, false)
})

export default defineExperiment({
  systems: { queue, slowClient, crashing },
  nodes: [1],
  generators: 2
})
