/** The fuzz targets for all decoders of untrusted input. */
import { CALL_TARGETS } from "./callTargets.ts"
import { FETCH_TARGETS } from "./fetchTargets.ts"
import type { Target } from "./fuzz.ts"
import { LINK_TARGETS } from "./linkTargets.ts"
import { MESSAGE_TARGETS } from "./messageTargets.ts"
import { SESSION_TARGETS } from "./sessionTargets.ts"
import { STORAGE_TARGETS } from "./storeTargets.ts"
import { WIRE_TARGETS } from "./wireTargets.ts"

export const TARGETS: ReadonlyArray<Target> = [
  ...WIRE_TARGETS,
  ...MESSAGE_TARGETS,
  ...LINK_TARGETS,
  ...SESSION_TARGETS,
  ...CALL_TARGETS,
  ...FETCH_TARGETS,
  ...STORAGE_TARGETS
]
