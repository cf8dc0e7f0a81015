/** Builds the group that a protocol requires, with `quorate keygen`. */

import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { generateGroup } from "../../cli/shared/keygen.ts"
import { deriveGroup, requiresDisk } from "../../src/group/requirements.ts"
import { getSharePath } from "../../src/platform-node/keys/keyShares.ts"
import { type Point, type ProtocolSystem, resolveAt } from "./experiment.ts"
import { allowAnyClient, type GroupKeys } from "./host/protocolSystem.ts"

/**
 * Returns a group file, whose addresses are placeholders, and its nodes' secrets.
 * @throws CommandError if the protocol does not support such a group
 */
export const buildGroup = async (system: ProtocolSystem, point: Point): Promise<GroupKeys> => {
  const { spec } = allowAnyClient(resolveAt(system.protocol, point))
  const { faults, f: chosen, durable = requiresDisk(spec), ...rest } = system.group ?? {}
  const { model, f } = deriveGroup(spec, { model: faults, f: chosen, nodes: point.nodes })
  const ids = Array.from({ length: point.nodes }, (_, i) => i + 1)
  const nodes = ids.map((id) => ({ id, address: `127.0.0.1:${id}` }))
  // Each client has its own key, so that the clients do not share one client's limits.
  const open = { group: "bench", security: "encrypted", clients: "any" }
  const directory = mkdtempSync(join(tmpdir(), "quorate-keys-"))
  const read = (file: string) => readFileSync(file, "utf8")
  try {
    const from = join(directory, "keyless.json")
    writeFileSync(from, JSON.stringify({ ...open, faults: model, f, durable, ...rest, nodes }))
    await generateGroup(from, directory, spec)
    const secrets = ids.map((id) => {
      const key = join(directory, durable ? `data-${id}/key.pem` : `node-${id}.pem`)
      const share = getSharePath(key)
      return { key: read(key), ...(existsSync(share) && { share: read(share) }) }
    })
    return { config: JSON.parse(read(join(directory, "group.json"))), secrets }
  } catch (error) {
    ;(error as Error).message = (error as Error).message.replace(/^.*keyless\.json: /, "")
    throw error
  } finally {
    rmSync(directory, { recursive: true })
  }
}
