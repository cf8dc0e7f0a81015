/** Benchmarks a quorum call end to end, from the client to the nodes' handlers and back. */
import { Quorum } from "quorate"
import { Bench as Service } from "../../gen/bench/v1/bench_quorate.ts"
import { connect, serve, writeGroup } from "../harness/quorate.ts"
import type { ClusterBench } from "../harness/types.ts"

const EchoProtocol = Service.protocol({
  echo: ({ message, reply }) => reply(message)
})

export const quorumCall: ClusterBench = {
  kind: "cluster",
  description: "Quorum calls to every node that wait for a majority",
  transports: ["http2", "tcp"],
  security: ["plaintext", "encrypted"],
  nodes: 3,
  inflight: 64,
  payloadBytes: 16,
  prepare: (settings) => writeGroup(settings, { faults: "crash", durable: false }),
  node: (settings, id) => serve(settings, id, EchoProtocol),
  client: (settings) => {
    const body = new Uint8Array(settings.payloadBytes).fill(1)
    return connect(settings, Service, (bench) =>
      bench.echo({ body }, { policy: Quorum.majority() })
    )
  }
}
