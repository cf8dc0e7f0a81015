/** The `Upgrades` service, which connects upgrade.ts to a replica's peers and to the CLI. */
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type { GroupConfig } from "quorate"
import type { Reconfigurator } from "quorate/runtime"
import { Upgrades } from "./gen/replicated/v1/upgrades_quorate.ts"
import { getErrorMessage } from "./internal/pure.ts"
import type { ServiceReplica } from "./replica.ts"
import { type FinalizeOptions, finalizeUpgrade, type MemberVersion } from "./upgrade.ts"

/** A replica that does not report its version within this time counts as unreachable. */
const VERSION_TIMEOUT_MS = 2_000

/**
 * @param group returns the group's current configuration
 * @param node returns the replica's node, once it is listening
 */
export const makeUpgrades = (
  replica: ServiceReplica<any>,
  group: () => Pick<GroupConfig, "nodes">,
  node: () => Reconfigurator | undefined
) => {
  const fetchVersion = async (id: number): Promise<number | undefined> => {
    const clients = node()?.clients() as Context.Context<Upgrades> | undefined
    if (clients === undefined) return undefined
    return Upgrades.use((it) => it.getVersion(id, {}, { timeout: VERSION_TIMEOUT_MS })).pipe(
      Effect.match({ onSuccess: ({ version }) => version, onFailure: () => undefined }),
      Effect.provide(clients),
      Effect.runPromise
    )
  }
  const fetchVersions = (): Promise<ReadonlyArray<MemberVersion>> =>
    Promise.all(
      group().nodes.map(async ({ id, address }) => ({ address, version: await fetchVersion(id) }))
    )
  const finalize = (options?: FinalizeOptions) => finalizeUpgrade(replica, fetchVersions, options)
  const protocol = Upgrades.protocol({
    getVersion: ({ reply }) => reply({ version: replica.program.version }),
    finalize: ({ message: { force }, reply }) =>
      Effect.promise(() =>
        finalize({ force }).then(
          (version) => ({ version }),
          (error) => ({ error: getErrorMessage(error) })
        )
      ).pipe(Effect.map((response) => reply(response)))
  })
  return { protocol, finalize }
}
