/** Type tests for clients, mocks, layers and simulations. */
import { create } from "@bufbuild/protobuf"
import { Effect, Layer, type Stream } from "effect"
import {
  type CallError,
  Configuration,
  type Correctable,
  type Group,
  HandlerError,
  Quorum,
  Service,
  type Transport,
  type Vote
} from "quorate"
import { NodeGroup, runMain } from "quorate/platform-node"
import { type Member, Replica, type ReplicaError } from "quorate/runtime"
import { Simulation } from "quorate/testing"
import { Kv as KvJs } from "../support/golden/js/kv/v1/kv_quorate.js"
import { type GetReply, Kv } from "../support/golden/ts/kv/v1/kv_quorate.ts"
import {
  type Delivery,
  type Message,
  MessageSchema,
  ReliableBroadcast,
  type ReliableBroadcastMethods
} from "../support/golden/ts/rb/v1/broadcast_quorate.ts"
import { Audit, idle, is } from "./assertions.ts"

declare const foreign: Quorum.Policy<Message & { n: 1 }, 1>
export const client = Effect.gen(function* () {
  const rb = yield* ReliableBroadcast
  const matching = yield* rb.broadcast({ text: "a" }, { policy: Quorum.matching((d) => d.text) })
  is<typeof matching, Delivery>(true)
  const byDefault = yield* rb.broadcast(create(MessageSchema, { text: "a" }))
  is<typeof byDefault, Delivery>(true)
  const majority = yield* rb.broadcast({ text: "a" }, { policy: Quorum.majority() })
  is<typeof majority, ReadonlyArray<Vote<Delivery>>>(true)
  const longest = Quorum.fold(
    0,
    (n, d: Delivery) => n + d.text.length,
    (_, count) => count === 3
  )
  is<typeof longest, Quorum.Policy<Delivery, number>>(true)
  const folded = yield* rb.broadcast({ text: "a" }, { policy: longest })
  is<typeof folded, number>(true)
  const some = yield* rb.broadcast({ text: "a" }, { timeout: "1 second", to: [1, 2] })
  is<typeof some, Delivery>(true)
  yield* rb.broadcast({}, { policy: Quorum.first(), to: Configuration.except([1, 2], [2]) })
  const replies = rb.broadcast.replies({ text: "a" })
  is<typeof replies, Stream.Stream<Vote<Delivery>, CallError>>(true)
  // @ts-expect-error Property 'echo' does not exist on type 'ReliableBroadcastClient'
  rb.echo({ text: "a" })
  // @ts-expect-error Property 'each' does not exist: a multiparty call cannot be split by node
  rb.broadcast.each
  // @ts-expect-error 'txt' does not exist in type 'MessageInit<Message>'
  rb.broadcast({ txt: "a" })
  // @ts-expect-error Property 'txt' does not exist on type 'Delivery'
  rb.broadcast({ text: "a" }, { policy: Quorum.matching((d) => d.txt) })
  // @ts-expect-error Type '() => Policy' is not assignable: majority must be called
  rb.broadcast({ text: "a" }, { policy: Quorum.majority })
  // @ts-expect-error the policy expects a different reply type
  rb.broadcast({ text: "a" }, { policy: foreign })
  // @ts-expect-error 'timeoutMs' does not exist. Did you mean to write 'timeout'?
  rb.broadcast({ text: "a" }, { timeoutMs: 1_000 })
  // @ts-expect-error Type '"1s"' is not assignable to type 'Input'
  rb.broadcast({ text: "a" }, { timeout: "1s" })
  // @ts-expect-error a policy has no properties in common with the options
  rb.broadcast({ text: "a" }, Quorum.all())
  // @ts-expect-error Type 'string' is not assignable to type 'number'
  rb.broadcast({ text: "a" }, { to: ["one"] })
  return byDefault.text
})
is<typeof client, Effect.Effect<string, CallError, ReliableBroadcast>>(true)

/** Policies that ignore the reply type can be created once and shared by different methods. */
const [majority, first] = [Quorum.majority(), Quorum.first()]
declare const flag: boolean
declare const counting: Quorum.Policy<GetReply, number>
declare const rules: ReturnType<typeof Quorum.readWrite>
export const sharedPolicies = Effect.gen(function* () {
  const [kv, rb] = [yield* Kv, yield* ReliableBroadcast]
  const replies = yield* kv.read({}, { policy: majority })
  is<typeof replies, ReadonlyArray<Vote<GetReply>>>(true)
  const delivery = yield* rb.broadcast({}, { policy: first })
  is<typeof delivery, Delivery>(true)
  const perNode = yield* kv.read.perNode(() => ({}), { policy: first })
  is<typeof perNode, GetReply>(true)
  const results = rb.broadcast.correctable({}, { policy: majority })
  is<Stream.Success<typeof results>, Correctable<ReadonlyArray<Vote<Delivery>>>>(true)
  const policies = [Quorum.quorum(), Quorum.all(), Quorum.named("a"), Quorum.threshold(2)]
  for (const policy of [...policies, rules.read()]) {
    const options = { policy, timeout: 1_000 }
    const replies = yield* kv.read({}, options)
    is<typeof replies, ReadonlyArray<Vote<GetReply>>>(true)
  }
  // A policy that may be a custom one keeps its declared result.
  const either = yield* kv.read({}, { policy: flag ? first : counting })
  is<typeof either, unknown>(true)
})
export const readWith = <A>(policy: Quorum.Policy<GetReply, A>): Effect.Effect<A, CallError, Kv> =>
  Kv.use((kv) => kv.read({}, { policy }))

export const others = Effect.gen(function* () {
  const kv = yield* Kv
  const read = yield* kv.read({ key: "a" })
  is<typeof read, ReadonlyArray<Vote<GetReply>>>(true)
  const each = yield* kv.read.perNode((node) => (node === 1 ? undefined : { key: `${node}` }))
  is<typeof each, ReadonlyArray<Vote<GetReply>>>(true)
  const info = yield* kv.info(1, {}, { timeout: 10 })
  is<typeof info, GetReply>(true)
  yield* kv.hint({ key: "a" }, { to: [1] })
  yield* kv.tell(1, { key: "a" })
  // @ts-expect-error Expected 2-3 arguments, but got 1: the node ID is missing
  kv.info({ key: "a" })
  // @ts-expect-error 'policy' does not exist: an RPC has only one reply
  kv.info(1, {}, { policy: Quorum.first() })
  // @ts-expect-error 'timeout' does not exist: a multicast does not wait for a reply
  kv.hint({ key: "a" }, { timeout: 1 })
  // @ts-expect-error 'kee' does not exist in type 'MessageInit<GetRequest>'
  kv.read.perNode(() => ({ kee: "a" }))
})
is<typeof others, Effect.Effect<void, CallError, Kv>>(true)

// Each group's client has its own service key and layer.
is<typeof ReliableBroadcast.layer, Layer.Layer<ReliableBroadcast, never, Group | Transport>>(true)
export class Second extends ReliableBroadcast.named("second") {}
// @ts-expect-error the second group's client does not provide the first group's service
export const notTheFirst: Effect.Effect<string, CallError, typeof Second.Identifier> = client
is<Service.MethodsOf<typeof Second.Identifier>, ReliableBroadcastMethods>(true)

// A mock implements the methods that clients can call.
export const mock = Kv.mock({
  read: ({ key }, node) => (node === 1 ? undefined : { value: new Uint8Array(key.length) }),
  info: () => new HandlerError({ code: "unavailable", detail: "" }),
  hint: () => {}
})
is<typeof mock, Layer.Layer<Kv>>(true)
// @ts-expect-error 'accept' does not exist in type 'Mock<KvMethods>': clients cannot call a phase
Kv.mock({ accept: () => undefined })
// @ts-expect-error 'val' does not exist in type 'MessageInit<GetReply>'
Kv.mock({ read: () => ({ val: 1 }) })
// @ts-expect-error 'val' does not exist: generated JavaScript has the same types
KvJs.mock({ read: () => ({ val: 1 }) })

// A server runs a protocol, and requires the services that its handlers use.
export const bracha = ReliableBroadcast.protocol({
  broadcast: ({ wait }) =>
    Effect.as(
      Audit.use((a) => a.ok),
      wait
    ),
  echo: idle,
  ready: idle
})
const replica = Replica.layer(bracha)
type Needs = Audit | Group | Member | Transport
is<typeof replica, Layer.Layer<never, ReplicaError, Needs>>(true)
// @ts-expect-error the handlers must be passed to `protocol` first
Replica.layer({ broadcast: idle, echo: idle, ready: idle })

// A simulation's calls and properties are typed by the service.
const calls = { broadcast: [{ text: "a" }] }
export const simulated = Simulation.check(bracha, { nodes: 4, calls }, (run) =>
  run.agreement("broadcast", (d) => d.text)
)
// @ts-expect-error Argument of type '"echo"' is not assignable to parameter of type '"broadcast"'
Simulation.check(bracha, { nodes: 4, calls }, (run) => run.agreement("echo", () => ""))
// @ts-expect-error Property 'txt' does not exist on type 'Delivery'
Simulation.check(bracha, { nodes: 4, calls }, (run) => run.agreement("broadcast", (d) => d.txt))
// @ts-expect-error 'echo' does not exist: clients cannot call a phase
Simulation.check(bracha, { nodes: 4, calls: { echo: [{ text: "a" }] } }, () => [])

// A service can be declared by hand, without the code generator.
Service.make<Kv, {}, {}>()
// @ts-expect-error each method must have a method type, such as Multiparty or Phase
Service.make<Kv, { a: number }, {}>()

// A server cannot be launched until its member identity and its services are provided.
const launched = (server: Layer.Layer<never, unknown>) => Layer.launch(server)
const plain = ReliableBroadcast.protocol({ broadcast: idle, echo: idle, ready: idle })
launched(Replica.layer(plain).pipe(Layer.provide(NodeGroup.layerMember("group.json", 1))))
// @ts-expect-error Type 'Member' is not assignable to type 'never'
launched(Replica.layer(plain).pipe(Layer.provide(NodeGroup.layerFile("group.json"))))
// @ts-expect-error Type 'Audit' is not assignable to type 'never': the service is not provided
launched(Replica.layer(bracha).pipe(Layer.provide(NodeGroup.layerMember("group.json", 1))))

// runMain accepts only programs whose services have all been provided.
const call = ReliableBroadcast.use((rb) => rb.broadcast({ text: "a" }))
// @ts-expect-error ReliableBroadcast is not provided
runMain(call)
// @ts-expect-error Group and Transport are not provided
call.pipe(Effect.provide(ReliableBroadcast.layer), runMain)
call.pipe(
  Effect.provide(ReliableBroadcast.layer),
  Effect.provide(NodeGroup.layerFile("group.json")),
  runMain
)
