/** Converts the durations of the Effect API to milliseconds, the unit of all other code. */
import * as Duration from "effect/Duration"

/** The longest delay of `setTimeout`, about 25 days. A timer with a longer delay fires at once. */
export const DELAY_MS_MAX = 2 ** 31 - 1

/** Most programs use a few literal strings. The limit is for programs that compute new strings. */
const PARSED_STRINGS_MAX = 64
const parsedStrings = new Map<string, number>()

/**
 * Returns `duration` in milliseconds, or NaN if it is malformed. The caller checks the range,
 * because the result may also be negative, fractional or infinite.
 */
export const toMillis = (duration: Duration.Input): number => {
  if (typeof duration === "number") return duration
  if (typeof duration !== "string") return parse(duration)
  let millis = parsedStrings.get(duration)
  if (millis === undefined) {
    millis = parse(duration)
    if (parsedStrings.size >= PARSED_STRINGS_MAX) parsedStrings.clear()
    parsedStrings.set(duration, millis)
  }
  return millis
}

const parse = (duration: Duration.Input): number => {
  const parsed = Duration.fromInput(duration)
  return parsed._tag === "Some" ? Duration.toMillis(parsed.value) : Number.NaN
}

/** Formats a duration for an error message. A string is quoted, because it may be malformed. */
export const formatDuration = (duration: Duration.Input): string =>
  typeof duration === "string" ? JSON.stringify(duration) : `${toMillis(duration)} ms`
