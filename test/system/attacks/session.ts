/**
 * Finding 2: a write is acknowledged but lost, because an attacker made a call in the client's
 * session first. Finding 4: encrypted links do not keep anonymous clients out.
 */
import { Quorum } from "quorate"
import { transferLeadershipTo } from "../../../apps/paxos/kv/cli/transferLeadership.ts"
import { submit } from "../../../apps/paxos/kv/client.ts"
import { get, put } from "../../../apps/paxos/kv/commands.ts"
import { ReplicatedStore } from "../../../apps/paxos/kv/replicatedStore.ts"
import { Paxos } from "../../../gen/paxos/v1/paxos_quorate.ts"
import { AttackedGroup, LONG_TIMEOUT, printAndExit } from "./attackedGroup.ts"
import { delayTransport, holdMessages, thief, victim } from "./eavesdropper.ts"
import { formatResult, submitAnonymously } from "./storeResults.ts"

const group = await AttackedGroup.make(ReplicatedStore, "crash")
await group.startAll()
// The attacker is on the path to two of the three nodes, including the leader.
const near = group.config.nodes.slice(0, 2)
const addresses = near.map(({ address }) => address)
const calls = group.client(Paxos.layer, victim, delayTransport(addresses))
const anybody = group.client(Paxos.layer)
const leads = () => anybody(transferLeadershipTo(1, LONG_TIMEOUT.timeout))
const writes = async (value: string, by = calls): Promise<string> =>
  formatResult(await by(submit(put("owner", value), LONG_TIMEOUT)))
const owner = async (): Promise<string> =>
  formatResult(await anybody(submit(get("owner"), LONG_TIMEOUT)))

// Establish the victim's links to all nodes without opening a session with the group.
await calls(Paxos.use((paxos) => paxos.status({}, { ...LONG_TIMEOUT, policy: Quorum.all() })))
await leads()
const { called, release } = holdMessages()
const first = writes("victim")
await called
const delayed = { thief: await writes("thief", group.client(Paxos.layer, thief)) }
release()
Object.assign(delayed, { victim: await first, owner: await owner() })

// Repeat the attack without delays, after restarting two nodes so that they forget the session's
// owner.
await Promise.all(near.map(({ id }) => group.restart(id)))
await leads()
const steals = group.client(Paxos.layer, thief)
// The attacker's call indexes also start at 1, so this call collides with the victim's first call.
await writes("thief, again", steals)
const restarted = {
  thief: await writes("thief, again", steals),
  victim: await writes("victim, again"),
  owner: await owner()
}

printAndExit({
  delayed,
  restarted,
  stranger: await submitAnonymously(group, 1, put("owner", "stranger"))
})
