/** The command `quorate bootstrap`: begins a new group of `quorate/replicated`. */
import { parseArgs } from "node:util"
import { Code, ConnectError, createClient } from "@connectrpc/connect"
import { Bootstrap } from "../../../gen/replicated/v1/bootstrap_pb.ts"
import {
  makeRpcTransport,
  mayRequireTls
} from "../../../src/platform-node/http2/controlTransport.ts"
import { CliError, type CommandResult, readOptions, runCommand } from "../command.ts"
import { checkAddress, resolveDialTls, TLS_HELP, TLS_OPTIONS } from "../dialReplica.ts"

/** Long enough for the replica to check on its peers and retry its announcement. */
const TIMEOUT_MS = 15_000

export const BOOTSTRAP_HELP = `quorate bootstrap: starts a new group once all replicas are waiting

  quorate bootstrap HOST:PORT [--ca FILE --cert FILE --cert-key FILE]
      HOST:PORT              the address of any instance, as in its list of nodes
${TLS_HELP}
Instances with empty disks wait until you say that they are a new group: after a power cut they
may also be an old one that has lost its disks. Then restore the disks.

Exit codes: 0 it begins, 1 it does not, 2 not understood.
`

export const bootstrap = async (args: ReadonlyArray<string>): Promise<CommandResult> =>
  runCommand("bootstrap", () => {
    const options = { ...TLS_OPTIONS, help: { type: "boolean" } } as const
    const { values, positionals } = readOptions(() =>
      parseArgs({ args: [...args], options, allowPositionals: true })
    )
    if (values.help === true) return { code: 0, stdout: BOOTSTRAP_HELP }
    const [address, another] = positionals
    if (address === undefined || another !== undefined) throw new CliError(2, "give one HOST:PORT")
    checkAddress(address)
    const client = createClient(Bootstrap, makeRpcTransport(address, resolveDialTls(values)))
    return client.bootstrap({}, { timeoutMs: TIMEOUT_MS }).then(
      ({ ok, message }): CommandResult =>
        ok
          ? { code: 0, stdout: `the group begins: ${message}\n` }
          : { code: 1, stderr: `quorate bootstrap: ${message}\n` },
      (error) => {
        const what = `no instance waits for its first start at ${address}`
        return { code: 1, stderr: `quorate bootstrap: ${what}: ${describeError(error)}\n` }
      }
    )
  })

const describeError = (error: unknown): string => {
  const { code, rawMessage } = ConnectError.from(error)
  if (code === Code.Unimplemented) return "a node runs there, so the group has begun"
  if (code === Code.PermissionDenied) return "this key has read-only access"
  if (!mayRequireTls(error)) return rawMessage
  const fix = "if it has a secret, set QUORATE_SECRET; if TLS, give --ca, --cert and --cert-key"
  return `the connection was closed; ${fix}`
}
