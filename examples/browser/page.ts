/** A browser client. It needs only connect-web and the code from protoc-gen-es. */
import { createClient } from "@connectrpc/connect"
import { createConnectTransport } from "@connectrpc/connect-web"
import { Guestbook } from "./gen/guestbook/v1/guestbook_pb.ts"

const connect = (baseUrl: string) => createClient(Guestbook, createConnectTransport({ baseUrl }))
const withToken = (token: string) => ({ headers: { authorization: `Bearer ${token}` } })

export const sign = (baseUrl: string, token: string, text: string) =>
  connect(baseUrl).sign({ text }, withToken(token))

export const list = async (baseUrl: string, token: string): Promise<Array<string>> => {
  const lines = []
  for await (const { user, text } of connect(baseUrl).list({}, withToken(token)))
    lines.push(`${user}: ${text}`)
  return lines
}
