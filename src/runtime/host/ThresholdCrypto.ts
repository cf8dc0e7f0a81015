import * as Context from "effect/Context"
import type { ThresholdScheme } from "../../base/ports.ts"

/**
 * The Effect service that creates, verifies and combines threshold signatures. `Replica.layer`
 * needs it only if a phase sets `scheme = THRESHOLD`. `Bls.layer` from `quorate/bls` provides it.
 */
export class ThresholdCrypto extends Context.Service<ThresholdCrypto, ThresholdScheme>()(
  "quorate/ThresholdCrypto"
) {}
