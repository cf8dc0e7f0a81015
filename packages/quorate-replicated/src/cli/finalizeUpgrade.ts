/** The `finalize-upgrade` command, which ends the rolling upgrade of a service. */
import { createClient } from "@connectrpc/connect"
import * as Command from "effect/cli/Command"
import { Upgrades } from "../gen/replicated/v1/upgrades_pb.ts"
import {
  AUTHENTICATION_HELP,
  booleanFlag,
  CommandError,
  makeRpcTransport,
  resolveDialTls,
  stringArgument,
  TLS_FLAGS,
  toHandler,
  withHelp
} from "../internal/cli.ts"
import { FINALIZE_TIMEOUT_MS } from "../upgrade.ts"
import { checkAddress, describeError, ENDPOINT_HELP } from "./source.ts"

/** Exceeds the replica's own timeout, because the replica's error is more informative. */
const TIMEOUT_MS = FINALIZE_TIMEOUT_MS + 5_000

export const FINALIZE_UPGRADE = Command.make(
  "finalize-upgrade",
  {
    address: stringArgument("endpoint", ENDPOINT_HELP),
    force: booleanFlag("force", "Proceed even if a minority is unreachable or outdated"),
    ...TLS_FLAGS
  },
  toHandler(async ({ address, force, ...flags }) => {
    checkAddress(address)
    const client = createClient(Upgrades, makeRpcTransport(address, resolveDialTls(flags)))
    const finalizing = client.finalize({ force }, { timeoutMs: TIMEOUT_MS })
    const { error, version } = await finalizing.catch((cause) => {
      throw new CommandError(`${address}: ${describeError(cause)}`)
    })
    if (error !== "") throw new CommandError(error)
    return { stdout: `Version ${version} is active.\n` }
  })
).pipe(
  withHelp({
    summary: "Migrate the state of a replicated service, and activate its new version.",
    details: `Run it once every replica is running the new program. Afterward, you cannot roll back.
Running it again has no effect.

${AUTHENTICATION_HELP}`,
    examples: ["quorate-replicated finalize-upgrade 10.0.0.1:7100"]
  })
)
