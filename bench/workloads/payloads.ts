/**
 * Benchmarks the examples with requests of `--payload` bytes, to compare their use of bandwidth.
 * The consensus protocols send small replies, so that only the ordering of requests is measured.
 */
import { StateMachine } from "quorate"
import { AvidNode } from "../../apps/blocks/avid.ts"
import { store } from "../../apps/pbft/store.ts"
import { HotStuff } from "../../examples/hotstuff/gen/hotstuff/v1/hotstuff_quorate.ts"
import { HotStuffNode } from "../../examples/hotstuff/hotstuff.ts"
import { Mysticeti } from "../../examples/mysticeti/gen/mysticeti/v1/mysticeti_quorate.ts"
import { mysticeti as makeMysticeti } from "../../examples/mysticeti/mysticeti.ts"
import { Simplex } from "../../examples/simplex/gen/simplex/v1/simplex_quorate.ts"
import { simplex as makeSimplex } from "../../examples/simplex/simplex.ts"
import { Avid } from "../../gen/avid/v1/avid_quorate.ts"
import { makeBench } from "../harness/program.ts"
import type { Settings } from "../harness/types.ts"

const encodePut = ({ payloadBytes }: Settings) =>
  StateMachine.encodeOperation(store, {
    operation: { case: "put", value: { key: "key", value: "a".repeat(payloadBytes) } }
  })

export const hotstuff = makeBench("HotStuff commands with a payload (examples/hotstuff)", {
  service: HotStuff,
  protocol: HotStuffNode,
  faults: "byzantine",
  call: ({ payloadBytes }) => {
    const payload = new Uint8Array(payloadBytes)
    return HotStuff.use((client) => client.submit({ amount: 1, payload }))
  }
})

export const simplex = makeBench("Simplex puts (examples/simplex)", {
  service: Simplex,
  protocol: makeSimplex(store),
  faults: "byzantine",
  call: (settings) => {
    const put = encodePut(settings)
    return Simplex.use((client) => client.submit(put))
  }
})

export const mysticeti = makeBench("Mysticeti puts (examples/mysticeti)", {
  service: Mysticeti,
  protocol: makeMysticeti(store),
  faults: "byzantine",
  call: (settings) => {
    const put = encodePut(settings)
    return Mysticeti.use((client) => client.submit(put))
  }
})

export const avid = makeBench("Erasure-coded reliable broadcast (examples/avid)", {
  service: Avid,
  protocol: AvidNode,
  faults: "byzantine",
  durable: false,
  call: ({ payloadBytes }) => {
    const data = new Uint8Array(payloadBytes).fill(1)
    return Avid.use((client) => client.disperse({ data }))
  }
})
