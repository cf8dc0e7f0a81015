/** Submits a payment with a standard Connect client. Usage: node client.ts URL PAYEE CENTS */
import { createClient } from "@connectrpc/connect"
import { createConnectTransport } from "@connectrpc/connect-node"
import { ApprovalService } from "./gen/approval/v1/approval_pb.ts"

const [baseUrl = "", payee = "", cents] = process.argv.slice(2)
const transport = createConnectTransport({ baseUrl, httpVersion: "1.1", defaultTimeoutMs: 30_000 })
const client = createClient(ApprovalService, transport)
const { approved } = await client.submit({ payee, cents: Number(cents) })
console.log(approved ? "approved" : "rejected")
