/**
 * Causally ordered reliable broadcast of signed requests. Each proposal references a finished call,
 * and a node counts the proposal only after it has finished that call too. Proposals embed the
 * client's request, so a node can take part in a call that it never received from the client.
 */
import { RankSet } from "../../../src/base/rankSet.ts"
import type { CallId } from "../../../src/server/engine/types/directive.ts"
import type { ProtocolSpec } from "../../../src/server/engine/types/protocol.ts"
import { decodeLane } from "../../../src/wire/messages/laneKey.ts"
import type { SignedRequest } from "../../../src/wire/messages/signedMessage.ts"
import { jsonCodec, makeProtocol } from "../stepped/jsonProtocol.ts"

interface State {
  readonly finished: Set<string>
  last: string
}
interface Proposal {
  readonly request: SignedRequest
  /** The ID of the author's last finished call, or "" if there is none. */
  readonly after: string
}

const formatCallId = (session: Uint8Array, index: number): string =>
  `${Buffer.from(session).toString("hex")}/${index}`

const uint32 = (value: unknown): boolean => Number.isInteger(value) && Number(value) >>> 0 === value
/** Validates a decoded JSON value. In a real protocol, the protobuf codec does this. */
const isRequest = (it: any): it is SignedRequest =>
  [it?.session, it?.body, it?.clientKey, it?.nonce, it?.signature].every(
    (bytes) => bytes instanceof Uint8Array
  ) &&
  uint32(it.index) &&
  uint32(it.method)

const isAbout = ({ after, request }: Proposal, call: CallId): boolean =>
  typeof after === "string" &&
  after.length <= 128 &&
  isRequest(request) &&
  formatCallId(request.session, request.index) === formatCallId(call.session, call.index)

const knows = (state: State, name: string): boolean => name === "" || state.finished.has(name)

const methods = makeProtocol(
  "causal",
  {
    submit: [
      "multiparty",
      ({ proof, state, forward }) => forward.propose({ request: proof, after: state.last }),
      { forwards: ["propose"] }
    ],
    propose: [
      "phase",
      {
        agreeOn: ({ request }: Proposal) => decodeLane(request.body),
        each: [
          ({ message, call, admit, ignore }) =>
            isAbout(message, call) ? admit(message.request) : ignore("it is about another call"),
          ({ message, votes, state, system, call, forward, wait }) => {
            if (!isAbout(message, call)) return []
            if (!knows(state, message.after)) return wait
            const ranks = votes.matching.flatMap(({ from, message }: any) =>
              isAbout(message, call) && knows(state, message.after) ? [system.rank(from)] : []
            )
            const enough = system.quorum.has(RankSet.of(system.size, ranks))
            return enough ? forward.ready({ body: message.request.body }) : []
          }
        ]
      },
      { forwards: ["ready"], replies: ["submit"] }
    ],
    ready: [
      "phase",
      {
        agreeOn: ({ body }: { readonly body: Uint8Array }) => decodeLane(body),
        agreed: {
          oneCorrect: ({ votes, forward }) => forward.ready(votes.message),
          quorum: ({ votes, call, persist, reply }) => [
            persist({ name: formatCallId(call.session, call.index) }),
            reply(jsonCodec.decode(votes.message.body))
          ]
        }
      },
      { forwards: ["ready"], replies: ["submit"] }
    ]
  },
  {
    state: (): State => ({ finished: new Set(), last: "" }),
    record: jsonCodec,
    evolve: (state: State, { name }: { readonly name: string }) => {
      state.finished.add(name)
      state.last = name
    }
  }
)

export const causal: ProtocolSpec = {
  ...methods,
  methods: methods.methods.map((method) => ({
    ...method,
    signed: method.name !== "ready",
    ...(method.name === "propose" && {
      proofs: ({ request }: any) => (isRequest(request) ? [{ kind: "request", ...request }] : [])
    })
  }))
}
