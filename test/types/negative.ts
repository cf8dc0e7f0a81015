/**
 * Type tests for the handlers of stateless protocols. Each `@ts-expect-error` directive explains
 * why the next line is invalid, and negative.txt records the compiler's exact message. The files
 * of these tests are type-checked but never executed.
 */
import { create } from "@bufbuild/protobuf"
import { Effect } from "effect"
import {
  HandlerError,
  type IncomingCall,
  type Protocol,
  type QuorumSystem,
  type Vote
} from "quorate"
import { Kv } from "../support/golden/ts/kv/v1/kv_quorate.ts"
import { type Slot, TwinSchema } from "../support/golden/ts/kv/v1/types_pb.ts"
import {
  DeliverySchema,
  type Message,
  MessageSchema,
  ReliableBroadcast
} from "../support/golden/ts/rb/v1/broadcast_quorate.ts"
import { Audit, idle, is, Ledger } from "./assertions.ts"

const { protocol } = ReliableBroadcast
const rest = { echo: idle, ready: idle }

// A handler can forward only to its declared phases, and only messages of the phase's type.
protocol({
  broadcast: ({ message, call, self, system, bodyBytesMax, forward }) => {
    is<typeof message, Message>(true)
    is<typeof call, IncomingCall>(true)
    is<typeof self, number>(true)
    is<typeof system, QuorumSystem>(true)
    is<typeof bodyBytesMax, number>(true)
    // @ts-expect-error Property 'ready' does not exist: Broadcast forwards to Echo
    forward.ready(message)
    // @ts-expect-error 'txt' does not exist. Did you mean to write 'text'?
    forward.echo({ txt: "a" })
    // @ts-expect-error Type 'number' is not assignable to type 'string'
    forward.echo({ text: 1 })
    // @ts-expect-error Type '"kv.v1.Twin"' is not assignable to type '"rb.v1.Message"'
    forward.echo(create(TwinSchema))
    // @ts-expect-error spreading a Delivery copies its $typeName, so the result is not a Message
    forward.echo({ ...create(DeliverySchema, { text: "a" }) })
    // @ts-expect-error Type '"five"' is not assignable to type 'Target'
    forward.echo(message, { to: "five" })
    // @ts-expect-error 'again' does not exist in type 'ForwardOptions'
    forward.echo(message, { again: true })
    const same = create(MessageSchema, { text: "a" })
    forward.echo({ ...same, text: "b" })
    forward.echo({})
    return [forward.echo(message), forward.echo({ text: "a" }, { to: [1, 2] })]
  },
  ...rest
})

// A reply must have the method's output type, and a failure must have a valid code.
protocol({
  broadcast: ({ reply, refuse, fail }) => {
    refuse.redirect(3)
    refuse.overloaded()
    // @ts-expect-error '"out of paper"' is not assignable to parameter
    fail("out of paper", "")
    // @ts-expect-error Argument of type '"not_ready"' is not assignable
    fail("not_ready", "")
    fail("resource_exhausted", "")
    return [reply({ text: "at once" }), fail("aborted", "why")]
  },
  echo: ({ reply, message, author, call, ...context }) => {
    is<typeof author, number>(true)
    // @ts-expect-error 'txt' does not exist in type 'MessageInit<Delivery>'
    reply({ txt: "a" })
    // @ts-expect-error the reply must be a Delivery, not a Message
    reply(message)
    // @ts-expect-error Property 'refuse' does not exist: only entry handlers can refuse a call
    context.refuse
    // @ts-expect-error Property 'apply' does not exist: a protocol without lanes orders nothing
    context.apply
    return reply({ text: message.text }, { call })
  },
  ready: { agreed: ({ reply, votes }) => reply({ text: votes.message.text }) }
})

// A protocol needs exactly one handler per method, and each handler must return a directive.
// @ts-expect-error the handler for `ready` is missing
ReliableBroadcast.protocol({ broadcast: idle, echo: idle })
// @ts-expect-error the handler for `ready` is missing, but the other handlers are still inferred
ReliableBroadcast.protocol({
  broadcast: ({ message, forward }) => forward.echo(message),
  echo: {
    agreeOn: (m) => m.text,
    agreed: ({ votes, forward }) => forward.ready({ text: votes.value })
  }
})
// @ts-expect-error not assignable to type '"redy" is not a method of this service'
protocol({ broadcast: idle, ...rest, redy: idle })
// @ts-expect-error Type 'Message' is not assignable to type 'Result'
export const broken = protocol({ broadcast: ({ message }) => message, ...rest })
// The error does not cascade: the protocol keeps its type, so code that uses it still compiles.
is<typeof broken, Protocol<ReliableBroadcast, never>>(true)
// @ts-expect-error Type 'undefined' is not assignable to type 'Result'
protocol({ broadcast: ({ wait, self }) => (self > 1 ? wait : undefined), ...rest })
// @ts-expect-error the handler returns `forward.echo` instead of calling it
protocol({ broadcast: ({ forward }) => forward.echo, ...rest })
// @ts-expect-error Property 'state' does not exist: the protocol is stateless
protocol({ broadcast: ({ state, wait }) => wait, ...rest })
// @ts-expect-error a MULTIPARTY method receives calls, so it cannot have a rule for votes
protocol({ broadcast: { agreed: idle }, ...rest })

// The types of the votes that a quorum function receives follow from the phase and `agreeOn`.
protocol({
  broadcast: idle,
  echo: {
    agreeOn: (m) => m.text,
    agreed: ({ votes, system, wait, ...context }) => {
      is<typeof votes.value, string>(true)
      is<typeof votes.message, Message>(true)
      is<typeof votes.author, number>(true)
      is<typeof votes.includesSelf, boolean>(true)
      is<typeof votes.count, number>(true)
      is<typeof votes.matching, ReadonlyArray<Vote<Message>>>(true)
      is<typeof votes.all, ReadonlyArray<Vote<Message>>>(true)
      // @ts-expect-error Argument of type 'number' is not assignable to parameter of type 'Quorum'
      votes.agreed(3)
      // @ts-expect-error Property 'index' does not exist: only a phase in a lane has an index
      context.index
      // @ts-expect-error Type 'string' is not assignable to type 'Uint8Array'
      context.admit({ session: "", index: 1 })
      return votes.agreed(system.quorum) && votes.agreed(system.oneCorrect) ? [] : wait
    }
  },
  ready: {
    agreed: ({ votes, wait }) => {
      is<typeof votes.value, Message>(true)
      return wait
    }
  }
})
// @ts-expect-error 'agred' does not exist in type PhaseRules
protocol({ broadcast: idle, ready: idle, echo: { agreeOn: (m) => m.text, agred: () => 1 } })
// @ts-expect-error 'agreedOn' does not exist in type PhaseRules
protocol({ broadcast: idle, ready: idle, echo: { agreedOn: () => "", agreed: idle } })
// @ts-expect-error Property 'txt' does not exist on type 'Message'
protocol({ broadcast: idle, ready: idle, echo: { agreeOn: (m) => m.txt, agreed: idle } })
// @ts-expect-error Type '{ t: string; }' is not assignable to type 'Value'
protocol({ broadcast: idle, ready: idle, echo: { agreeOn: (m) => ({ t: m.text }), agreed: idle } })
// @ts-expect-error 'lane' does not exist: a stateless protocol has no lanes
protocol({ broadcast: idle, ready: idle, echo: { lane: "slots", index: () => 1, agreed: idle } })
// @ts-expect-error 'instance' does not exist: votes are always grouped by call
protocol({ broadcast: idle, ready: idle, echo: { instance: () => 1, agreed: idle } })

const put = (ledger: Ledger["Service"]) => ledger.put("a")
// Only entry handlers can return an Effect, which may fail only with HandlerError. The protocol
// requires the union of their services.
const effectful = protocol({
  broadcast: Effect.fnUntraced(function* ({ message, forward }) {
    yield* Ledger.use((l) => l.put(message.text)).pipe(
      Effect.catchTag("DbError", (e) => new HandlerError({ code: "internal", detail: e.why }))
    )
    return forward.echo(message)
  }),
  ...rest
})
is<typeof effectful, Protocol<ReliableBroadcast, Ledger>>(true)
protocol({
  // @ts-expect-error Type 'DbError' is missing the following properties from type 'HandlerError'
  broadcast: ({ wait }) => Effect.as(Ledger.use(put), wait),
  ...rest
})
const booking = protocol({
  broadcast: idle,
  echo: { agreed: { oneCorrect: () => [], quorum: () => Effect.as(Ledger.use(put), []) } },
  ready: idle
})
is<typeof booking, Protocol<ReliableBroadcast, Ledger>>(true)
protocol(
  { parameters: () => ({}) },
  { broadcast: idle, echo: () => Effect.succeed([]), ready: idle }
)
protocol(
  { state: () => ({ count: 0 }) },
  {
    broadcast: idle,
    // @ts-expect-error with lanes, subprotocols or state, do I/O in a call handler
    echo: { agreed: () => Effect.succeed([]) },
    ready: idle
  }
)
protocol(
  { lanes: { log: { window: 1, rounds: "latest" } } },
  {
    broadcast: idle,
    // @ts-expect-error with lanes, subprotocols or state, do I/O in a call handler
    echo: { lane: "log", index: () => 1, each: () => Effect.succeed([]) },
    ready: { lane: "log", index: () => 1, each: () => [] }
  }
)

// Each kind of call has its own context. A phase that two methods share must name the method to
// which it replies.
export const kv = Kv.protocol({
  put: ({ message, forward, wait }) =>
    Effect.as(
      Audit.use((a) => a.ok),
      [forward.accept({ command: message.value }), wait]
    ),
  get: ({ forward }) => {
    // @ts-expect-error Property 'learn' does not exist: Get forwards only to Accept
    forward.learn({})
    return forward.accept({})
  },
  read: ({ reply, call, ...context }) => {
    is<typeof call.key, string>(true)
    // @ts-expect-error Property 'forward' does not exist: a QUORUM call has no phases
    context.forward
    return reply({ value: new Uint8Array() })
  },
  info: ({ reply, ...context }) => {
    // @ts-expect-error Property 'forward' does not exist: an RPC has no phases
    context.forward
    return reply({})
  },
  hint: (context) => {
    // @ts-expect-error Property 'reply' does not exist: a multicast has no reply
    context.reply
    // @ts-expect-error Property 'key' does not exist: a multicast has no call ID
    context.call.key
    return []
  },
  tell: ({ message, ignore }) =>
    Effect.as(
      Ledger.use((l) => l.ok),
      ignore(message.key)
    ),
  plain: ({ reply }) => reply({}),
  accept: ({ message, forward }) => {
    // @ts-expect-error Property 'accept' does not exist on type 'Forward<KvMethods, "accept">'
    forward.accept(message)
    return forward.learn(message)
  },
  learn: {
    agreeOn: (m) => [m.slot, m.command],
    agreed: ({ votes, system, forward, reply, call, wait }) => {
      is<typeof forward, {}>(true)
      is<typeof call.key, string>(true)
      // @ts-expect-error Property 'method' does not exist: a node may not have received the request
      call.method
      const [slot, command]: readonly [number, Uint8Array] = votes.value
      is<typeof votes.message, Slot>(true)
      // @ts-expect-error `reply` is ambiguous here; use `reply.put` or `reply.get`
      reply({ ok: slot > 0 })
      // @ts-expect-error 'value' does not exist in type 'MessageInit<PutReply>'
      reply.put({ value: command })
      return votes.agreed(system.quorum) ? reply.put({ ok: true }) : wait
    }
  }
})
is<typeof kv, Protocol<Kv, Audit | Ledger>>(true)
