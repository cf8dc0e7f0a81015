/** Imports a protocol from the user's project. */
import { resolve } from "node:path"
import { pathToFileURL } from "node:url"
import { hasProperty } from "effect/Predicate"
import { getErrorMessage } from "../../src/base/errorMessage.ts"
import type { Protocol } from "../../src/protocol/protocol.ts"
import type { ProtocolSpec } from "../../src/server/engine/types/protocol.ts"
import { CommandError } from "./errors.ts"

/**
 * @param reference the path of a module, followed by `#NAME` if it exports several protocols
 * @throws CommandError unless the reference selects exactly one valid protocol
 */
export const loadProtocol = async (reference: string): Promise<ProtocolSpec> => {
  const [file = "", wanted] = reference.split("#")
  try {
    const exports = Object.entries(await import(pathToFileURL(resolve(file)).href))
    const protocols = exports.filter(([, value]) => hasProperty(value, "~quorate/Protocol"))
    const [found, other] = protocols.filter(([name]) => name === (wanted ?? name))
    if (found !== undefined && other === undefined) return (found[1] as Protocol<any, any>).spec
    const names = protocols.map(([name]) => `${file}#${name}`).join(" or ")
    throw new Error(names === "" ? "the module exports no protocol" : `expected ${names}`)
  } catch (error) {
    throw new CommandError(`failed to load a protocol from ${reference}: ${getErrorMessage(error)}`)
  }
}
