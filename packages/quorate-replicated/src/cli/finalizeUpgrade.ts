/** The `quorate finalize-upgrade` command, which ends the rolling upgrade of a service. */
import { createClient } from "@connectrpc/connect"
import * as Command from "effect/cli/Command"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { toHandler } from "../../../../apps/cli/command.ts"
import {
  AUTHENTICATION_HELP,
  checkAddress,
  ENDPOINT_HELP,
  resolveDialTls
} from "../../../../apps/cli/dialReplica.ts"
import { CommandError } from "../../../../apps/cli/shared/errors.ts"
import {
  booleanFlag,
  optional,
  stringArgument,
  stringFlag
} from "../../../../apps/cli/shared/flags.ts"
import { withHelp } from "../../../../apps/cli/shared/help.ts"
import { Upgrades as Described } from "../../../../gen/replicated/v1/upgrades_pb.ts"
import { type FinalizeResponse, Upgrades } from "../../../../gen/replicated/v1/upgrades_quorate.ts"
import { makeRpcTransport } from "../../../../src/platform-node/http2/controlTransport.ts"
import * as NodeGroup from "../../../../src/platform-node/NodeGroup.ts"
import { FINALIZE_TIMEOUT_MS } from "../upgrade.ts"
import { describeError, findNodeId, SOURCE_FLAGS, type SourceFlags } from "./source.ts"

/** Exceeds the replica's own timeout, because the replica's error is more informative. */
const TIMEOUT_MS = FINALIZE_TIMEOUT_MS + 5_000

export const FINALIZE_UPGRADE = Command.make(
  "finalize-upgrade",
  {
    address: stringArgument("endpoint", ENDPOINT_HELP),
    force: booleanFlag("force", "Proceed even if a minority is unreachable or outdated"),
    ...SOURCE_FLAGS,
    key: optional(stringFlag("key", "FILE", "The replica's own key (Byzantine mode only)"))
  },
  toHandler(async ({ address, force, ...flags }) => {
    checkAddress(address)
    const { error, version, waitingFor } = await finalize(address, force, flags).catch((cause) => {
      if (cause instanceof CommandError) throw cause
      throw new CommandError(`${address}: ${describeError(cause)}`)
    })
    if (error !== "") throw new CommandError(error)
    if (waitingFor.length === 0) return { stdout: `Version ${version} is active.\n` }
    return {
      stdout:
        `Recorded the vote of ${address}. Version ${version} stays active until a quorum has ` +
        `voted.\nReplicas that have not voted: ${waitingFor.join(", ")}\n`
    }
  })
).pipe(
  withHelp({
    summary: "Migrate the state of a replicated service, and activate its new version.",
    details: `Run it once every replica is running the new program. Afterward, you cannot roll back.
Running it again has no effect.

In Byzantine mode, the command casts the vote of one replica. Each operator runs it for their own
replica, and the upgrade takes effect when a quorum has voted.

${AUTHENTICATION_HELP}`,
    examples: [
      "quorate finalize-upgrade 10.0.0.1:7100",
      "quorate finalize-upgrade 10.0.0.1:7100 --group group.json --key node-1.pem"
    ]
  })
)

const finalize = async (
  address: string,
  force: boolean,
  { group, key, ...tls }: SourceFlags
): Promise<FinalizeResponse> => {
  if (group === undefined) {
    const client = createClient(Described, makeRpcTransport(address, resolveDialTls(tls)))
    return client.finalize({ force }, { timeoutMs: TIMEOUT_MS })
  }
  const node = findNodeId(group, address)
  return Upgrades.use((it) => it.finalize(node, { force }, { timeout: TIMEOUT_MS })).pipe(
    Effect.provide(Upgrades.layer.pipe(Layer.provide(NodeGroup.layerFile(group, { key })))),
    Effect.runPromise
  )
}
