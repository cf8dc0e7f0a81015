/** A ledger client that shows every node's reply, and marks a node whose reply is wrong. */
import { ConnectError } from "@connectrpc/connect"
import { Deferred, Effect, Stream } from "effect"
import { Group, type NodeId, StateMachine } from "quorate"
import { Pbft } from "quorate/pbft"
// biome-ignore lint/style/noRestrictedImports: this example is a page for the PBFT app's ledger
import { type Balance, Ledger } from "../../../gen/pbft/v1/applications_pb.ts"
import { group, runtime } from "./connect.ts"

const OPTIONS = { timeout: "60 seconds" } as const
/** The request or the response of PBFT's `Submit`. */
type Encoded = { readonly content: Uint8Array }

const find = (selector: string): HTMLElement => document.querySelector(selector)!
const append = (parent: Element, tag: string, fields: Partial<HTMLElement> = {}): HTMLElement =>
  parent.appendChild(Object.assign(document.createElement(tag), fields))

const formatBalance = ({ tokens }: Balance): string => `${tokens} tokens`

const describe = (reply: Encoded): string => {
  try {
    // Every method of the ledger returns a balance.
    return formatBalance(StateMachine.decodeResult(Ledger.method.transfer, reply))
  } catch (error) {
    return error instanceof ConnectError ? error.rawMessage : "Malformed reply"
  }
}

const ids = group.nodes.map(({ id }) => id)
for (const id of ids) {
  const card = append(find("#nodes"), "li", { id: `node-${id}` })
  append(card, "strong", { textContent: `Node ${id}` })
  append(card, "span", { className: "verdict" })
  append(card, "small", { textContent: "Connecting" })
  append(find("thead tr"), "th", { textContent: `Node ${id}` })
}

const markByzantine = (node: NodeId): void => {
  find(`#node-${node}`).classList.add("byzantine")
  find(`#node-${node} .verdict`).textContent = "Byzantine"
}

/**
 * Submits a call and shows each reply. `StateMachine.client` would return only the accepted result,
 * so this function counts the replies itself. All correct nodes send the same final reply, which
 * means that a node with a different reply is faulty. The Effect succeeds once the result is known,
 * and later replies continue to appear.
 */
const submit = Effect.fnUntraced(function* (title: string, call: Encoded) {
  const { system } = yield* Group
  const pbft = yield* Pbft
  const row = document.querySelector("tbody")!.insertRow(0)
  append(row, "td", { textContent: title })
  const result = append(row, "td", { className: "result", textContent: "Waiting" })
  const cells = new Map(ids.map((id) => [id, append(row, "td", { textContent: "No reply" })]))
  const replies = new Map<NodeId, string>()
  let accepted: string | undefined
  const settled = yield* Deferred.make<void>()
  const settle = (text: string): void => {
    result.textContent = text
    Deferred.doneUnsafe(settled, Effect.void)
  }
  const onReply = (from: NodeId, text: string): void => {
    replies.set(from, text)
    cells.get(from)!.textContent = text
    const matches = [...replies.keys()].filter((node) => replies.get(node) === text)
    // Any f + 1 nodes include a correct node.
    if (system.isQuorum(matches, system.oneCorrect)) accepted ??= text
    if (accepted === undefined) return
    settle(accepted)
    for (const [node, reply] of replies) {
      cells.get(node)!.className = reply === accepted ? "matching" : "forged"
      if (reply !== accepted) markByzantine(node)
    }
  }
  yield* pbft.submit.replies(call, OPTIONS).pipe(
    Stream.runForEach(({ from, message }) => Effect.sync(() => onReply(from, describe(message)))),
    // A silent or unreachable node fails the stream, but does not affect an accepted result.
    Effect.ignore,
    Effect.map(() => settle(accepted ?? "No trusted result")),
    Effect.forkDetach
  )
  yield* Deferred.await(settled)
})

// Each visit has a new key, so it needs accounts of its own.
const visit = crypto.getRandomValues(new Uint32Array(1))[0]
const [mine, savings] = [`checking-${visit}`, `savings-${visit}`]

const getBalance = StateMachine.encodeCall(Ledger.method.getBalance, { name: mine })
const showBalance = Pbft.use((pbft) => pbft.submit(getBalance, OPTIONS)).pipe(
  Effect.match({ onSuccess: describe, onFailure: () => "Unavailable" }),
  Effect.map((text) => {
    find("#balance").textContent = text
  })
)

const open = (title: string, name: string) =>
  submit(title, StateMachine.encodeCall(Ledger.method.open, { name }))

const transfer = (title: string, from: string, to: string): void => {
  const tokens = document.querySelector("input")!.valueAsNumber
  const call = StateMachine.encodeCall(Ledger.method.transfer, { from, to, tokens })
  runtime.runFork(Effect.andThen(submit(`${title} ${tokens} tokens`, call), showBalance))
}

document.querySelector("form")!.onsubmit = (event) => {
  event.preventDefault()
  // The treasury's account has an empty name, and the page's key does not own it.
  if (event.submitter?.id === "steal") transfer("Steal", "", mine)
  else transfer("Transfer", mine, savings)
}

const showNodes = Effect.map(Pbft.nodes, (nodes) => {
  for (const { node, isUp, detail = "Connecting" } of nodes) {
    find(`#node-${node}`).classList.toggle("up", isUp)
    find(`#node-${node} small`).textContent = isUp ? "Authenticated" : detail
  }
})
runtime.runFork(Effect.forever(Effect.andThen(showNodes, Effect.sleep("250 millis"))))

await runtime.runPromise(
  Effect.all([open("Open checking", mine), open("Open savings", savings), showBalance])
)
document.querySelector("fieldset")!.disabled = false
