/** Verifies the access table in SECURITY.md: what each caller can do in each kind of group. */

import { readFileSync } from "node:fs"
import type { DescService } from "@bufbuild/protobuf"
import { createClient } from "@connectrpc/connect"
import { createConnectTransport } from "@connectrpc/connect-node"
import { Effect, Layer, ManagedRuntime, Stream } from "effect"
import { type Group, Quorum, StateMachine, type Transport } from "quorate"
import {
  hetpaxos,
  makeHetPaxosClient,
  makePaxosClient,
  makePbftClient,
  paxos,
  pbft,
  pbftBackup
} from "quorate/consensus"
import { NodeGroup } from "quorate/platform-node"
import { assert, expect, it, onTestFinished } from "vitest"
import { makeMembership } from "../../apps/paxos/members.ts"
import { HetPaxos as HetPaxosService } from "../../gen/hetpaxos/v1/hetpaxos_pb.ts"
import { HetPaxos } from "../../gen/hetpaxos/v1/hetpaxos_quorate.ts"
import { type ChangeRequest, Members as MembersService } from "../../gen/paxos/v1/members_pb.ts"
import { Members } from "../../gen/paxos/v1/members_quorate.ts"
import { Paxos as PaxosService } from "../../gen/paxos/v1/paxos_pb.ts"
import { Paxos } from "../../gen/paxos/v1/paxos_quorate.ts"
import { AmountSchema, SumSchema } from "../../gen/pbft/v1/normal_pb.ts"
import { Pbft as PbftService } from "../../gen/pbft/v1/pbft_pb.ts"
import { Pbft } from "../../gen/pbft/v1/pbft_quorate.ts"
import { readSource } from "../repository/sources.ts"
import { eventually, LONG_TIMEOUT } from "../support/eventually.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const sum: StateMachine.StateMachine<{ sum: number }, typeof AmountSchema, typeof SumSchema> = {
  operation: AmountSchema,
  result: SumSchema,
  initial: () => ({ sum: 0 }),
  apply: (state, { amount }) => ({ sum: (state.sum += amount) }),
  read: ({ sum }) => ({ sum })
}

/** Returns the cells of one column of the table, keyed by caller. */
const readColumn = (column: string): Readonly<Record<string, string>> => {
  const lines = readSource("SECURITY.md").text.split("\n")
  const rows = lines
    .filter((line) => line.startsWith("| "))
    .map((line) => line.split("|").map((cell) => cell.trim()))
  const at = rows.find((cells) => cells[1] === "Caller")!.indexOf(column)
  return Object.fromEntries(rows.map((cells) => [cells[1], cells[at]!]))
}

type Action = "read" | "write" | "reconfigure"
type Try = () => Promise<unknown>
/** Creates an in-process client, optionally with a key. Each action throws if it is denied. */
const clientWith =
  <S>(service: Layer.Layer<S, never, Group | Transport>, calls: Calls<S>) =>
  (file: string, key: string | undefined): Readonly<Record<Action, Try>> => {
    const links = NodeGroup.layerFile(file, { key })
    const runtime = ManagedRuntime.make(
      Layer.merge(service, Members.layer).pipe(Layer.provide(links))
    )
    onTestFinished(() => runtime.dispose())
    const announce = Members.use((members) =>
      members.change(
        { step: { case: "announce", value: "{}" } },
        { ...LONG_TIMEOUT, policy: Quorum.first() }
      )
    )
    return {
      read: () => runtime.runPromise(calls.read({})),
      write: () => runtime.runPromise(calls.submit({ amount: 1 })),
      reconfigure: async () => {
        const { error } = await runtime.runPromise(announce)
        // An operator passes authorization, and gets only an error about the invalid group file.
        assert.notMatch(error, /operator/)
      }
    }
  }
interface Calls<S> {
  readonly submit: (it: { amount: number }) => Effect.Effect<unknown, unknown, S>
  readonly read: (it: {}) => Effect.Effect<unknown, unknown, S>
}

const THREE_OF_FOUR = { needed: 3, of: [1, 2, 3, 4] }
const KINDS = [
  {
    kind: "Crash-tolerant group",
    config: { faults: "crash" },
    size: 3,
    protocol: paxos(sum),
    client: clientWith(Paxos.layer, makePaxosClient(sum)),
    service: PaxosService
  },
  {
    kind: "Byzantine group",
    config: { faults: "byzantine" },
    size: 4,
    protocol: pbft(sum),
    client: clientWith(Pbft.layer, makePbftClient(sum)),
    service: PbftService
  },
  {
    kind: "Group with learners",
    config: {
      faults: "byzantine",
      learners: { all: { quorum: THREE_OF_FOUR } },
      agree: [{ learners: ["all"], while: THREE_OF_FOUR }]
    },
    size: 4,
    protocol: hetpaxos(sum),
    client: clientWith(HetPaxos.layer, makeHetPaxosClient(sum)),
    service: HetPaxosService
  }
] as const

/** Starts a group with keys and an operator. Returns the paths of its group file and key files. */
const start = async (
  { config, size, protocol }: (typeof KINDS)[number],
  { allowAnonymous, nodes: count }: { readonly allowAnonymous: boolean; readonly nodes: number }
) => {
  const group = await SocketGroup.make({ size, keys: true, durable: true, ...config })
  group.update({
    operators: [group.makeKey("operator")],
    ...(allowAnonymous
      ? { clients: "any", allowAnonymous }
      : { clients: [group.makeKey("listed")] })
  })
  const nodes = group.ids.slice(0, count).map((id) => {
    const { changes, onStart } = makeMembership()
    return group.deploy(id, [protocol, changes], { onStart })
  })
  await Promise.all(nodes)
  const keyOf = (name: string) => group.keyFile(name)
  return { file: group.groupFile, address: group.address(1), keyOf }
}

/** Creates the same actions for a standard Connect client that has no key. */
const makeAnonymousClient = (address: string, service: DescService) => {
  const transport = createConnectTransport({ baseUrl: `http://${address}`, httpVersion: "2" })
  const calls = createClient(service, transport) as unknown as Readonly<
    Record<"submit" | "read", (it: object) => Promise<unknown>>
  >
  const members = createClient(MembersService, transport)
  return {
    read: () => calls.read(StateMachine.encodeOperation(sum, {})),
    write: () => calls.submit(StateMachine.encodeOperation(sum, { amount: 1 })),
    reconfigure: async () => {
      const { error } = await members.change({ step: { case: "announce", value: "{}" } })
      assert.notMatch(error, /operator/)
    }
  }
}

/** Returns the names of the actions that succeed. The rest must be denied rather than time out. */
const listAllowed = async (tries: Readonly<Record<string, Try>>): Promise<string> => {
  const results = await Promise.all(
    Object.entries(tries).map(async ([name, attempt]) => {
      try {
        await attempt()
        return [name]
      } catch (error) {
        assert.match(String(error), /unauthenticated|operator/)
        return []
      }
    })
  )
  return results.flat().join(", ") || "nothing"
}

/** Connects a client and returns a function that sends one step of a membership change. */
const connected = async (file: string, key: string) => {
  const links = NodeGroup.layerFile(file, { key })
  const runtime = ManagedRuntime.make(Layer.provideMerge(Members.layer, links))
  onTestFinished(() => runtime.dispose())
  const { change } = await runtime.runPromise(Members)
  return async (step: ChangeRequest["step"]) => {
    const replies = change.replies({ step }, { timeout: 2_000 })
    const all = await runtime.runPromise(Stream.runCollect(replies))
    return [...all].map(({ message }) => message)
  }
}

it.each(KINDS)("$kind enforces the access table in SECURITY.md", async (kind) => {
  const { client, service } = kind
  const cells = readColumn(kind.kind)
  const closed = await start(kind, { allowAnonymous: false, nodes: kind.size })
  const open = await start(kind, { allowAnonymous: true, nodes: kind.size })
  const found = {
    "Anyone with network access, without a key": await listAllowed(
      makeAnonymousClient(closed.address, service)
    ),
    "Anyone with network access, with an unlisted key": await listAllowed(
      client(closed.file, undefined)
    ),
    "A listed client": await listAllowed(client(closed.file, closed.keyOf("listed"))),
    "An operator": await listAllowed(client(closed.file, closed.keyOf("operator"))),
    "A member or replica": await listAllowed(client(closed.file, closed.keyOf("node-2"))),
    'Any client with a key, if the file has `"clients": "any"`': await listAllowed(
      client(open.file, undefined)
    ),
    'A standard gRPC or Connect client, if the file also has `"allowAnonymous": true`':
      await listAllowed(makeAnonymousClient(open.address, service))
  }
  assert.deepEqual(found, Object.fromEntries(Object.keys(found).map((who) => [who, cells[who]])))
})

it("only operators can back up the state, which may contain restricted data", async () => {
  const { file, address, keyOf } = await start(KINDS[1], { allowAnonymous: true, nodes: 4 })
  const backUp = (key?: string) => {
    const links = NodeGroup.layerFile(file, { key })
    return Effect.runPromise(Effect.provide(pbftBackup, Layer.provideMerge(Pbft.layer, links)))
  }
  const { index } = await backUp(keyOf("operator"))
  await expect(backUp()).rejects.toThrow(/only "operators" .* may back up/)
  const transport = createConnectTransport({ baseUrl: `http://${address}`, httpVersion: "2" })
  const parts = createClient(PbftService, transport).download({ slot: index })
  const first = parts[Symbol.asyncIterator]().next()
  await expect(first).rejects.toThrow(/only "operators" .* may back up/)
})

it("a former operator cannot reconfigure a group that has removed their key", async () => {
  const { file, keyOf } = await start(KINDS[0], { allowAnonymous: true, nodes: 3 })
  const group = JSON.parse(readFileSync(file, "utf8"))
  const olga = await connected(file, keyOf("operator"))
  const former = await connected(file, keyOf("operator"))
  await olga({ case: undefined })
  // The former operator's client knows only the first epoch.
  await former({ case: undefined })
  const next = { ...group, epoch: 2, operators: [NodeGroup.generateKey().publicKey] }
  await olga({ case: "announce", value: JSON.stringify(next) })
  await olga({ case: "activate", value: 2 })
  await eventually(async () => {
    const answers = await olga({ case: undefined })
    assert.isTrue(answers.every(({ epochs }) => epochs.at(-1)!.state === "active"))
  })
  const back = { ...group, epoch: 3 }
  const answers = await former({ case: "announce", value: JSON.stringify(back) })
  assert.isAbove(answers.length, 0)
  for (const { error } of answers) assert.match(error, /is not an operator/)
})
