/** Resolves `quorate-replicated/testing` in this repository. */
export * from "../../apps/replicated/testing.ts"
