/** Runs in each node of the `cluster` scenario before its program. */
import { LIMITS } from "../../../src/base/limits.ts"

const skewMs = Number(process.env["NEMESIS_SKEW_MS"])
const { now } = Date
Date.now = () => now() + skewMs
Object.defineProperty(performance, "timeOrigin", { value: performance.timeOrigin + skewMs })

// A partition lasts until the isolated node gives up its silent links, by default after 45 seconds.
Object.assign(LIMITS, { keepAliveMs: 2_000, silenceMsMax: 6_000 })

// A node must not outlive a nemesis that was killed.
process.once("disconnect", () => process.exit(1))
