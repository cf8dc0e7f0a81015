/** Resolves `quorate-replicated` in this repository. The published package contains a bundle. */
export * from "../../apps/replicated/index.ts"
