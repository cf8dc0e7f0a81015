/** Sends steps of membership changes to replicas, as a joining replica would. */

import type { GroupConfig } from "../../../../src/group/Group.ts"
import {
  type CallNode,
  type Change,
  makeHttpCaller
} from "../../../../src/platform-node/cluster/service.ts"
import { generateKey } from "../../../../src/platform-node/keys/nodeKeys.ts"
import { getFaultsMax } from "../../../../src/quorum/FaultModel.ts"

const HTTP = makeHttpCaller(undefined)

/** Returns the status of each replica after the step. */
export const sendStep = (addresses: ReadonlyArray<string>, step?: Change["step"], call = HTTP) =>
  Promise.all(
    addresses.map(async (address) => {
      const status = await call(address)
      return step === undefined ? status : call(address, { cluster: status.cluster, step })
    })
  )

/** Returns the group of the newest epoch that a replica knows. */
export const fetchGroup = async (address: string, call?: CallNode): Promise<GroupConfig> =>
  JSON.parse((await sendStep([address], undefined, call))[0]!.epoch!.group)

/** Returns the request for an epoch. A node without a key gets a new one. */
export const toChange = (group: GroupConfig, members: GroupConfig["nodes"], epoch: number) => {
  const nodes = members.map((node) => ({ key: generateKey().publicKey, ...node }))
  const next = { ...group, nodes, f: getFaultsMax("crash", nodes.length), epoch }
  return { case: "change", value: JSON.stringify(next) } as const
}
