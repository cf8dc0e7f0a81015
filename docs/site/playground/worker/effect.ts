/** The part of the package `effect` that programs of the playground get. All of it is too large. */
export * as Effect from "effect/Effect"
export * as Random from "effect/Random"
