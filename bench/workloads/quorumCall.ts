/** Quorum calls to every node that wait for a majority. */
import { Quorum } from "quorate"
import { defineSystem } from "quorate/bench"
import { Bench } from "../../gen/bench/v1/bench_quorate.ts"

export const quorumCall = defineSystem({
  service: Bench,
  protocol: Bench.protocol({ echo: ({ message, reply }) => reply(message) }),
  group: { security: "plaintext" },
  call: ({ payloadBytes }) => {
    const body = new Uint8Array(payloadBytes).fill(1)
    return Bench.use((bench) => bench.echo({ body }, { policy: Quorum.majority() }))
  }
})
