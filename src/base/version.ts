/** The version of the `quorate` package. */
export const VERSION = "0.9.0"
