/**
 * Finding 1: an anonymous client gains operator rights while `operators` is being rolled out. Node
 * 2 has not been restarted yet, so its group file still lacks the list.
 */
import { Effect } from "effect"
import { transferLeadershipTo } from "../../../apps/paxos/kv/cli/transferLeadership.ts"
import { submit } from "../../../apps/paxos/kv/client.ts"
import { get, makeCommand, put } from "../../../apps/paxos/kv/commands.ts"
import { ReplicatedStore } from "../../../apps/paxos/kv/replicatedStore.ts"
import { Paxos } from "../../../gen/paxos/v1/paxos_quorate.ts"
import { AttackedGroup, LONG_TIMEOUT, makeKey, printAndExit } from "./attackedGroup.ts"
import { formatResult, submitAnonymously } from "./storeResults.ts"

const operator = makeKey("operator")
const group = await AttackedGroup.make(ReplicatedStore, "crash")
const named = { operators: [operator.publicKey] }
await Promise.all([group.start(1, named), group.start(2), group.start(3, named)])

const grant = (client: Uint8Array, prefix: string) =>
  makeCommand({ case: "grant", value: { client, write: true, prefix: Buffer.from(prefix) } })
const run = group.client(Paxos.layer, operator)
await run(Effect.as(transferLeadershipTo(1, LONG_TIMEOUT.timeout), "node 1 leads"))
// After the first grant, clients without a role have no access.
await run(submit(grant(Buffer.alloc(32, 1), "app/"), LONG_TIMEOUT))

const results = {
  write: await submitAnonymously(group, 2, put("app/x", "evil")),
  read: await submitAnonymously(group, 2, get("app/x")),
  grant: await submitAnonymously(group, 2, grant(Buffer.alloc(32, 2), ""))
}
const roles = await run(submit(makeCommand({ case: "roles", value: {} }), LONG_TIMEOUT))
printAndExit({
  ...results,
  stored: formatResult(await run(submit(get("app/x"), LONG_TIMEOUT))),
  roles: typeof roles === "string" ? roles : roles.responses[0]!.roles.length
})
