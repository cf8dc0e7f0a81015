/**
 * The systems that Quorate is compared with. Each runs with its own Go client, because that is its
 * fastest, and every client uses the load generator in bench/peers/load.
 */
import { execFileSync } from "node:child_process"
import { fileURLToPath } from "node:url"
import { defineSystem } from "quorate/bench"
import type { Placement } from "../harness/experiment.ts"

const locate = (path: string): string => fileURLToPath(new URL(path, import.meta.url))

/** Builds the program in a sibling directory. The first build downloads its dependencies. */
const build = (directory: string): string => {
  // The output path is stable, so that Go can skip the build if the binary is up to date.
  const program = locate(`../../node_modules/.cache/peers/${directory.replace("/", "-")}`)
  const env = { ...process.env, CGO_ENABLED: "0" }
  const args = ["build", "-buildvcs=false", "-ldflags=-s", "-o", program, "."]
  execFileSync("go", args, { cwd: locate(directory), env, stdio: "inherit" })
  return program
}

const generateWith =
  (program: string, ...args: ReadonlyArray<string>) =>
  ({ addresses, payloadBytes, inflight = 0, ratePerSec = 0, clients = 1 }: Placement) =>
    [program, addresses, payloadBytes, inflight, ratePerSec, clients, ...args].map(String)

export const makeEtcd = (...clientArgs: ReadonlyArray<string>) =>
  defineSystem({
    build: () => [build("etcd"), build("etcd/server")],
    serve: ({ id, listen, peerListen, addresses, peerAddresses, directory }) => {
      const [client, peer] = [addresses, peerAddresses].map((it) => `http://${it[id - 1]}`)
      const options = {
        name: id,
        "data-dir": directory,
        "listen-client-urls": `http://${listen}`,
        "advertise-client-urls": client,
        "listen-peer-urls": `http://${peerListen}`,
        "initial-advertise-peer-urls": peer,
        "initial-cluster": peerAddresses.map((it, i) => `${i + 1}=http://${it}`),
        // etcd retains old revisions, so large values would fill its 2 GB quota in a minute.
        "quota-backend-bytes": 2 ** 33,
        "log-level": "error"
      }
      return ["etcd-server", ...Object.entries(options).map(([name, it]) => `--${name}=${it}`)]
    },
    connect: generateWith("etcd", ...clientArgs)
  })

/** Quorum calls that wait for a majority. */
export const gorums = defineSystem({
  build: () => [build("gorums")],
  serve: ({ listen }) => ["gorums", listen],
  connect: generateWith("gorums")
})

/** For each request, the first replica makes a quorum call and counts the replies. */
export const gorumsPaxos = defineSystem({
  build: () => [build("gorums/paxos")],
  serve: ({ id, listen, addresses }) => [
    "gorums-paxos",
    `${id - 1}`,
    addresses.with(id - 1, listen).join()
  ],
  connect: generateWith("gorums-paxos")
})

/** Durable publishing to a JetStream stream. */
export const nats = defineSystem({
  build: () => [build("nats")],
  serve: ({ id, listen, peerListen, peerAddresses, directory }) => {
    const routes = [peerListen, ...peerAddresses.toSpliced(id - 1, 1)].map((it) => `nats://${it}`)
    return ["nats", "serve", directory, listen, routes.join()]
  },
  connect: generateWith("nats")
})

/** Durable puts to four or more validators. cometbft/server.go has their settings. */
export const cometbft = defineSystem({
  build: () => [build("cometbft")],
  serve: ({ id, listen, peerListen, peerAddresses, directory }) => {
    const peers = peerAddresses.with(id - 1, peerListen).join()
    return ["cometbft", "serve", `${id - 1}`, directory, listen, peers]
  },
  connect: generateWith("cometbft")
})
