/**
 * The layer that connects a browser client to its group. Start here to read src/platform-web.
 *
 * The client is the same as on Node.js, and so are its encrypted links. Only the ports differ:
 * webSocketTransport.ts carries a link's packets, and webCrypto.ts implements its cryptography. See
 * docs/decisions/0066-browser-client.md.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { type GroupConfigError, makeConfigError } from "../group/errors.ts"
import { Group, type GroupConfig } from "../group/Group.ts"
import { validateLearner, withLearnerView } from "../group/learnerViews.ts"
import { requireEncryptedLinks } from "../group/linkPolicy.ts"
import { Transport } from "../runtime/transport/Transport.ts"
import { makeSigner, parseSigner } from "./webCrypto.ts"
import { makeWebSocketTransport } from "./webSocketTransport.ts"

export { generateKey } from "./webCrypto.ts"

/** The options of {@link layer}. */
export interface Options {
  /**
   * The URL of the bridge, such as `"wss://bank.example/quorate"`. In a browser, it may be relative
   * to the page, as in `"/quorate"`.
   */
  readonly url: string | URL
  /**
   * The client's private key as PEM text, from {@link generateKey} or `quorate keygen`. A *closed*
   * group, whose group file lists its clients, admits only those keys.
   * @defaultValue a new key, which is lost when the layer's scope closes
   */
  readonly key?: string | undefined
  /**
   * The name of the learner whose quorums the client trusts, in a group with learners.
   * @defaultValue the group's first learner
   */
  readonly learner?: string | undefined
}

/**
 * Provides the `Group` and `Transport` services that generated clients need, in a browser. The
 * client opens one WebSocket per node, and reconnects automatically.
 *
 * The layer fails with `GroupConfigError` if the configuration or an option is invalid, or if the
 * group has plaintext links, on which the bridge could impersonate the nodes.
 *
 * @param config the contents of the group file. Load it from a source that you trust, because its
 * keys determine whose replies count.
 * @param options the bridge's URL and the client's key
 * @example
 * ```ts
 * import { Layer } from "effect"
 * import type { GroupConfig } from "quorate"
 * import { Pbft } from "quorate/pbft"
 * import { WebGroup } from "quorate/platform-web"
 *
 * declare const group: GroupConfig
 *
 * const Client = Pbft.layer.pipe(Layer.provide(WebGroup.layer(group, { url: "/quorate" })))
 * ```
 */
export const layer = (
  config: GroupConfig,
  options: Options
): Layer.Layer<Group | Transport, GroupConfigError> =>
  Layer.merge(
    Layer.provide(Layer.effect(Group, selectView(options)), Group.layer(config)),
    Layer.effect(Transport, makeTransport(options))
  )

const LOCATION = "WebGroup.layer"

const selectView = Effect.fnUntraced(function* ({ learner }: Options) {
  const group = yield* Group
  const problem = requireEncryptedLinks(group) ?? validateLearner(group, learner)
  if (problem !== undefined) return yield* makeConfigError(LOCATION, problem.reason, problem.hint)
  return withLearnerView(group, learner)
})

const makeTransport = Effect.fnUntraced(function* ({ url, key }: Options) {
  const bridge = parseBridgeUrl(url)
  if (bridge === undefined) {
    const hint = 'expected a ws, wss, http or https URL, such as "wss://example.com/quorate"'
    return yield* makeConfigError(LOCATION, `invalid bridge URL "${url}"`, hint)
  }
  const signer = key === undefined ? makeSigner() : parseSigner(key)
  if (signer === undefined) {
    const reason = "invalid key: expected an Ed25519 private key in PEM format"
    return yield* makeConfigError(LOCATION, reason, "generate a key with WebGroup.generateKey")
  }
  return makeWebSocketTransport(bridge, signer)
})

const parseBridgeUrl = (url: string | URL): URL | undefined => {
  const page = (globalThis as { readonly location?: { readonly href: string } }).location?.href
  if (!URL.canParse(String(url), page)) return undefined
  const parsed = new URL(url, page)
  parsed.protocol = parsed.protocol.replace(/^http/, "ws")
  parsed.hash = ""
  return /^wss?:$/.test(parsed.protocol) ? parsed : undefined
}
