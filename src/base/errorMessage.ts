import { isError } from "./realm.ts"

/** Converts any thrown value to a string, even if the value's own `toString` throws. */
export const formatThrown = (thrown: unknown): string => {
  try {
    return String(thrown)
  } catch {
    return "unprintable value"
  }
}

/** Like {@link formatThrown}, but omits the name of an `Error`. */
export const getErrorMessage = (thrown: unknown): string =>
  formatThrown(isError(thrown) ? thrown.message : thrown)

/** Returns a disk error's advice for the operator, or `otherwise` if the error has none. */
export const getErrorHint = (thrown: unknown, otherwise: string): string =>
  isError(thrown) && "hint" in thrown ? String(thrown.hint) : otherwise

/** Returns true if a disk error indicates that stored data is unreadable or missing. */
export const isDataLoss = (thrown: unknown): boolean =>
  isError(thrown) && "dataLoss" in thrown && thrown.dataLoss === true

/** Returns the start of a string to retain. A slice would keep the whole string in memory. */
export const copyStart = (text: string, lengthMax: number): string =>
  [...text.slice(0, lengthMax)].join("")
