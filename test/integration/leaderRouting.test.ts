import { createClient } from "@connectrpc/connect"
import { createConnectTransport } from "@connectrpc/connect-node"
import { expect, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import { put } from "../../apps/paxos/kv/commands.ts"
import { encodeCommand } from "../../apps/paxos/kv/replicatedStore.ts"
import { store } from "../../apps/paxos/kv/store.ts"
import { paxos } from "../../apps/paxos/protocol.ts"
import { Paxos } from "../../gen/paxos/v1/paxos_pb.ts"
import { eventually } from "../support/eventually.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const PUTS = 5

it.live("a follower's gateway routes puts to the leader, before and after a failover", () =>
  Effect.flatMap(SocketGroup.effect({ size: 3, faults: "crash", durable: true }), (group) =>
    Effect.promise(async () => {
      // A node validates an operation only if it receives the request.
      let recipients: Array<number> = []
      for (const id of group.ids)
        await group.deploy(id, paxos({ ...store, validate: () => void recipients.push(id) }))
      const findSoleRecipient = async (gateway: number): Promise<number> => {
        const baseUrl = `http://${group.config.nodes[gateway - 1]!.address}`
        const client = createClient(Paxos, createConnectTransport({ baseUrl, httpVersion: "2" }))
        await eventually(async () => {
          recipients = []
          for (let i = 0; i < PUTS; i++) await client.submit(encodeCommand(put("k", "v")))
          expect(recipients).toEqual(new Array(PUTS).fill(recipients[0]))
        })
        return recipients[0]!
      }
      const follower = (await findSoleRecipient(1)) === 3 ? 2 : 3
      const leader = await findSoleRecipient(follower)
      await group.stop(leader)
      expect(await findSoleRecipient(leader === follower ? 1 : follower)).not.toBe(leader)
    })
  )
)
