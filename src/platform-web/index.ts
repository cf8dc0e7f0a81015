/**
 * Runs Quorate clients in browsers, and on any other platform that has a global `WebSocket`.
 *
 * {@link WebGroup} connects a page to every node of a group. The page authenticates each node,
 * signs its own requests and counts the replies itself, so it does not have to trust any single
 * node. Its connections pass through an untrusted bridge from `quorate/platform-node/bridge`.
 *
 * This entry point requires the optional peer dependencies `@noble/curves` and `@noble/ciphers`.
 *
 * @packageDocumentation
 */

/** The layer that connects a browser client to its group, and a generator for client keys. */
export * as WebGroup from "./WebGroup.ts"
