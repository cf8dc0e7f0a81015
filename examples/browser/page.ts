/** The guestbook's page. It needs only connect-web and the code from protoc-gen-es. */
/// <reference lib="dom" />
import { ConnectError, createClient } from "@connectrpc/connect"
import { createConnectTransport } from "@connectrpc/connect-web"
import { type Entry, Guestbook } from "./gen/guestbook/v1/guestbook_pb.ts"

const RECONNECT_MS = 1_000

const node = document.querySelector<HTMLSelectElement>("#node")!
const token = document.querySelector<HTMLSelectElement>("#token")!
const input = document.querySelector("input")!

const nodes: ReadonlyArray<string> = await (await fetch("/nodes.json")).json()
node.append(...nodes.map((url) => new Option(url)))

const connect = () => createClient(Guestbook, createConnectTransport({ baseUrl: node.value }))
const getHeaders = () => ({ authorization: `Bearer ${token.value}` })

const show = (selector: string, text: string): void => {
  document.querySelector(selector)!.textContent = text
}

const showEntries = (entries: ReadonlyArray<Entry>): void => {
  const items = entries.map(({ user, text }) =>
    Object.assign(document.createElement("li"), { textContent: `${user}: ${text}` })
  )
  document.querySelector("ul")!.replaceChildren(...items)
  show("#status", `Watching ${node.value}`)
}

const sign = async (text: string): Promise<void> => {
  try {
    await connect().sign({ text }, { headers: getHeaders(), timeoutMs: 30_000 })
    show("#error", "")
  } catch (error) {
    show("#error", ConnectError.from(error).message)
  }
}

const watch = async (signal: AbortSignal): Promise<void> => {
  while (!signal.aborted) {
    try {
      for await (const { entries } of connect().watch({}, { headers: getHeaders(), signal }))
        showEntries(entries)
    } catch (error) {
      if (!signal.aborted) show("#status", ConnectError.from(error).message)
    }
    await new Promise((resolve) => setTimeout(resolve, RECONNECT_MS))
  }
}

let watching = new AbortController()
const restartWatch = (): void => {
  watching.abort()
  watching = new AbortController()
  void watch(watching.signal)
}

node.onchange = restartWatch
token.onchange = restartWatch
document.querySelector("form")!.onsubmit = (event) => {
  event.preventDefault()
  void sign(input.value)
}
restartWatch()
