/** The value of `--drop`: positions and ranges of positions, such as "2,5-9". */

export const formatDropList = (drop: ReadonlySet<number>): string =>
  [...drop]
    .filter((position) => !drop.has(position - 1))
    .sort((a, b) => a - b)
    .map((first) => {
      let last = first
      while (drop.has(last + 1)) last++
      return last === first ? `${first}` : `${first}-${last}`
    })
    .join()

/** @param parse converts one position, and rejects it if it is invalid */
export const parseDropList = (
  text: string,
  parse: (position: string) => number = Number
): ReadonlySet<number> =>
  new Set(
    (text === "" ? [] : text.split(",")).flatMap((range) => {
      const [first, last = first] = range.split(/(?<=^\d+)-/).map((it) => parse(it))
      return Array.from(
        { length: Math.abs(last! - first!) + 1 },
        (_, i) => Math.min(first!, last!) + i
      )
    })
  )
