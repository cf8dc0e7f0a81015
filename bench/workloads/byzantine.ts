/** Byzantine consensus with a payload. The replies are small, so only the ordering is measured. */
import { StateMachine } from "quorate"
import { defineSystem } from "quorate/bench"
import { store } from "../../apps/pbft/store.ts"
import { HoneyBadger } from "../../examples/honey-badger/gen/honeybadger/v1/honeybadger_quorate.ts"
import { honeyBadger as makeHoneyBadger } from "../../examples/honey-badger/honeyBadger.ts"
import { HotStuff } from "../../examples/hotstuff/gen/hotstuff/v1/hotstuff_quorate.ts"
import { HotStuffNode } from "../../examples/hotstuff/hotstuff.ts"
import { Mysticeti } from "../../examples/mysticeti/gen/mysticeti/v1/mysticeti_quorate.ts"
import { mysticeti as makeMysticeti } from "../../examples/mysticeti/mysticeti.ts"
import { Simplex } from "../../examples/simplex/gen/simplex/v1/simplex_quorate.ts"
import { simplex as makeSimplex } from "../../examples/simplex/simplex.ts"
import { Store } from "../../gen/pbft/v1/applications_pb.ts"
import { makeValue } from "./makeValue.ts"

const encodePut = (payloadBytes: number) =>
  StateMachine.encodeCall(Store.method.put, { key: "key", value: makeValue(payloadBytes) })

export const hotstuff = defineSystem({
  service: HotStuff,
  protocol: HotStuffNode,
  call: ({ payloadBytes }) => {
    const payload = new Uint8Array(payloadBytes)
    return HotStuff.use((client) => client.submit({ amount: 1, payload }))
  }
})

export const simplex = defineSystem({
  service: Simplex,
  protocol: makeSimplex(store),
  call: ({ payloadBytes }) => {
    const put = encodePut(payloadBytes)
    return Simplex.use((client) => client.submit(put))
  }
})

export const mysticeti = defineSystem({
  service: Mysticeti,
  protocol: makeMysticeti(store),
  call: ({ payloadBytes }) => {
    const put = encodePut(payloadBytes)
    return Mysticeti.use((client) => client.submit(put))
  }
})

export const honeyBadger = defineSystem({
  service: HoneyBadger,
  protocol: makeHoneyBadger(store),
  call: ({ payloadBytes }) => {
    const put = encodePut(payloadBytes)
    return HoneyBadger.use((client) => client.submit(put))
  }
})
