/** The `remove` command, which removes stopped replicas from a crash-tolerant service. */
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import {
  CommandError,
  getErrorMessage,
  stringArgument,
  stringFlag,
  toHandler,
  withHelp
} from "quorate/internal"
import { makeHttpControlPlane } from "../cluster/controlPlane.ts"
import { removeReplicas } from "../cluster/removeReplicas.ts"
import { AUTHENTICATION_HELP, resolveDialTls, TLS_FLAGS } from "./dialReplica.ts"
import { Inspector } from "./source.ts"

export const REMOVE = Command.make(
  "remove",
  {
    leaving: stringArgument("address", "The HOST:PORT of each replica to remove").pipe(
      Argument.atLeast(1)
    ),
    endpoint: stringFlag("endpoint", "HOST:PORT", "The address of any remaining replica"),
    ...TLS_FLAGS
  },
  toHandler(async ({ leaving, endpoint, ...tls }) => {
    const { addresses } = await new Inspector(endpoint, tls).describe()
    const dial = resolveDialTls(tls)
    const control = makeHttpControlPlane(dial && { dial })
    const remaining = await removeReplicas(addresses, leaving, control).catch((error) => {
      throw new CommandError(getErrorMessage(error))
    })
    return { stdout: `Remaining replicas: ${remaining.join(", ")}\n` }
  })
).pipe(
  withHelp({
    summary: "Remove stopped replicas from a replicated service.",
    details: `A stopped replica counts toward the size of the quorum until you remove it. If you
restart a removed replica, it rejoins the group.

${AUTHENTICATION_HELP}`,
    examples: ["quorate-replicated remove 10.0.0.4:7100 10.0.0.5:7100 --endpoint 10.0.0.1:7100"]
  })
)
