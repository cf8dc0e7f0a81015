/** Reads the lines of an input one at a time, with an Effect that can be interrupted. */
import * as Effect from "effect/Effect"
import type * as Scope from "effect/Scope"

/** Lines that may wait before the input is paused. */
const BUFFERED_LINES_MAX = 1_024
/**
 * Longer lines are truncated here. The rest is still more than a message may hold, so the line is
 * refused, and memory stays bounded.
 */
const LINE_CHARS_MAX = 2_097_152

/** The next line, or `undefined` at the end. */
export type NextLine = Effect.Effect<string | undefined>

/** An input of lines. `listen` calls its two functions until the source is closed. */
export interface LineSource {
  readonly listen: (line: (text: string) => void, end: () => void) => void
  readonly pause: () => void
  readonly resume: () => void
  readonly close: () => void
}

/** Opens a source, and closes it with the scope. Only one reader may wait at a time. */
export const readLines = (source: LineSource): Effect.Effect<NextLine, never, Scope.Scope> => {
  const waiting: Array<string> = []
  let ended = false
  let reader: ((line: string | undefined) => void) | undefined
  const give = (line: string | undefined): boolean => {
    const wakes = reader
    reader = undefined
    wakes?.(line)
    return wakes !== undefined
  }
  const next: NextLine = Effect.callback((resume) => {
    const line = waiting.shift()
    if (waiting.length === 0) source.resume()
    if (line !== undefined || ended) {
      resume(Effect.succeed(line))
      return
    }
    reader = (it) => resume(Effect.succeed(it))
    return Effect.sync(() => {
      reader = undefined
    })
  })
  const open = Effect.sync(() => {
    source.listen(
      (line) => {
        if (give(line)) return
        waiting.push(line)
        if (waiting.length >= BUFFERED_LINES_MAX) source.pause()
      },
      () => {
        ended = true
        give(undefined)
      }
    )
    return next
  })
  return Effect.acquireRelease(open, () => Effect.sync(() => source.close()))
}

/**
 * Splits at "\n" only, because a value may contain any other character. Leaves out the byte order
 * mark that some programs write first.
 */
export const makeLineSource = (input: NodeJS.ReadableStream): LineSource => ({
  listen: (line, end) => {
    const decoder = new TextDecoder()
    let rest = ""
    input.on("data", (chunk: Buffer) => {
      const [first, ...more] = decoder.decode(chunk, { stream: true }).split("\n")
      rest = (rest + first!).slice(0, LINE_CHARS_MAX)
      for (const part of more) {
        line(rest)
        rest = part
      }
    })
    input.once("end", () => {
      rest += decoder.decode()
      if (rest !== "") line(rest)
      end()
    })
    input.once("error", end)
  },
  pause: () => void input.pause(),
  resume: () => void input.resume(),
  close: () => void input.pause()
})
