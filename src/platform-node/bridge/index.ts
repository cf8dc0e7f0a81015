/**
 * Connects browser clients to the nodes of a group.
 *
 * {@link WebBridge} accepts WebSockets from `quorate/platform-web` on a Node.js HTTP server, and
 * relays their encrypted packets to the nodes. It can neither read nor forge messages, so neither
 * pages nor nodes have to trust it.
 *
 * This entry point requires the optional peer dependency `ws`.
 *
 * @packageDocumentation
 */

/** The layer that relays the connections of browser clients to the nodes. */
export * as WebBridge from "./WebBridge.ts"
