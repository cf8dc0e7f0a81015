/** The public `Quorum` module: the pure policies, and the combinators that run them on Effects. */
export * from "../../quorum/Policy.ts"
export { type CollectOptions, collect, race } from "./collect.ts"
