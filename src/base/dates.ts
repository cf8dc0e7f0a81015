/** Dates as values. The pure core may store and compare dates, but may not read the clock. */
// biome-ignore-all lint/style/noRestrictedGlobals: nothing here reads the clock

/** Returns the date for a time in milliseconds since the Unix epoch, or an invalid date for NaN. */
export const makeDate = (timeMs: number): Date => new Date(timeMs)

/** Formats a date in ISO 8601. Unlike `toISOString`, it also accepts an invalid date. */
export const formatIsoDate = (date: Date): string => date.toJSON() ?? "Invalid Date"
