/**
 * Threshold BLS signatures, which give a protocol a common coin and certificates of constant size.
 *
 * A node whose protocol has a phase with `scheme = THRESHOLD` needs {@link Bls}. Simulations do
 * not, because they replace the curve with hashes.
 *
 * This entry point requires Node.js and the optional peer dependency `mcl-wasm`.
 *
 * @packageDocumentation
 */

/** The layer that signs and verifies for a node, and an offline verifier. */
export * as Bls from "./Bls.ts"
