/** The `bootstrap` command, which bootstraps a new group. */
import { Code, ConnectError, createClient } from "@connectrpc/connect"
import * as Command from "effect/cli/Command"
import {
  CommandError,
  makeRpcTransport,
  mayRequireTls,
  stringArgument,
  toHandler,
  withHelp
} from "quorate/internal"
import { Bootstrap } from "../gen/replicated/v1/bootstrap_pb.ts"
import {
  AUTHENTICATION_HELP,
  checkAddress,
  ENDPOINT_HELP,
  resolveDialTls,
  TLS_FLAGS
} from "./dialReplica.ts"

/** Long enough for the replica to check on its peers and retry its announcement. */
const TIMEOUT_MS = 15_000

export const BOOTSTRAP = Command.make(
  "bootstrap",
  { address: stringArgument("endpoint", ENDPOINT_HELP), ...TLS_FLAGS },
  toHandler(async ({ address, ...tls }) => {
    checkAddress(address)
    const client = createClient(Bootstrap, makeRpcTransport(address, resolveDialTls(tls)))
    const { ok, message } = await client.bootstrap({}, { timeoutMs: TIMEOUT_MS }).catch((error) => {
      const problem = `failed to bootstrap through ${address}`
      throw new CommandError(`${problem}: ${describeError(error)}`)
    })
    if (!ok) throw new CommandError(message)
    return { stdout: `Bootstrapped ${message}\n` }
  })
).pipe(
  withHelp({
    summary: "Bootstrap a new replicated service once all its replicas are waiting.",
    details: `Replicas with empty data directories wait for this command, because they cannot tell
a new group from an existing group that has lost its disks. If the disks were lost, restore a backup
with quorate-replicated restore instead.

${AUTHENTICATION_HELP}`,
    examples: ["quorate-replicated bootstrap 10.0.0.1:7100"]
  })
)

const describeError = (error: unknown): string => {
  const { code, rawMessage } = ConnectError.from(error)
  if (code === Code.Unimplemented)
    return "the replica is already running, so the group is already bootstrapped"
  if (code === Code.PermissionDenied)
    return "permission denied: a read-only key or a client's credential cannot bootstrap a group"
  if (!mayRequireTls(error)) return rawMessage
  const fix =
    "if the replica requires authentication, set QUORATE_SECRET or pass --ca, --cert and --cert-key"
  return `the replica closed the connection; ${fix}`
}
