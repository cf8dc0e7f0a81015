/** The public `Quorum` module: the pure policies, and the combinators that run them on Effects. */
export * from "../../quorum/Policy.ts"
export { collect, race } from "./collect.ts"
