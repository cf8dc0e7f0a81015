/** Chooses the text and the position of the labels that show the values of messages. */
import type { Json } from "../telemetry/json.ts"
import type { Line } from "./messageLine.ts"
import type { EventOf } from "./names.ts"
import type { Message } from "./records.ts"
import type { Run } from "./run.ts"

const CHARS_MAX = 24
/** The size of a character of a label, in pixels. The font is monospaced. */
const CHAR_WIDTH = 6.7
const HEIGHT = 12
/**
 * Candidate label positions, as fractions of an arrow's length, in order of preference. The arrows
 * of a broadcast fan out, so there is more room near the receivers.
 */
const POSITIONS = [0.75, 0.6, 0.85, 0.45, 0.3, 0.15]

export interface Label {
  readonly message: Message
  readonly text: string
  /** The center of the text. */
  readonly x: number
  readonly y: number
}

/** Returns the value of a message, or `undefined` if it is empty or was not recorded. */
export const formatMessageValue = ({ events }: Run, { sent, arrived }: Message) => {
  const { code, content = (events[arrived ?? sent] as EventOf<"received">).content } = events[
    sent
  ] as EventOf<"sent">
  const text = code ?? (content === undefined ? "" : formatFields(content))
  if (text === "") return undefined
  return text.length > CHARS_MAX ? `${text.slice(0, CHARS_MAX - 1)}…` : text
}

/** Starts with the instance's key if the message belongs to a subprotocol. */
const formatLabel = (run: Run, message: Message): string | undefined => {
  const { key } = run.events[message.sent] as EventOf<"sent">
  const value = formatMessageValue(run, message)
  return key === undefined ? value : `[${key}] ${value ?? ""}`.trimEnd()
}

/** Omits the name of a message's only field. */
const formatFields = (content: Json): string => {
  const fields = Object.entries(content as object)
  if (fields.length === 1) return formatValue(fields[0]![1])
  return fields.map(([name, value]) => `${name}: ${formatValue(value)}`).join(", ")
}

const formatValue = (value: Json): string => JSON.stringify(value).replace(/"(\w+)":/g, "$1: ")

/**
 * Places a label on each arrow, unless it would overlap another label. Messages from Byzantine
 * senders have priority.
 */
export const placeLabels = (
  run: Run,
  messages: ReadonlyArray<Message>,
  lineOf: (message: Message) => Line | undefined
): ReadonlyArray<Label> => {
  const labels: Array<Label> = []
  const rank = ({ from }: Message): number => (run.byzantine.has(from) ? 0 : 1)
  for (const message of messages.toSorted((a, b) => rank(a) - rank(b))) {
    const [text, line] = [formatLabel(run, message), lineOf(message)]
    if (text === undefined || line === undefined || message.arrived === undefined) continue
    const { x1, y1, x2, y2 } = line
    const label = POSITIONS.map((at) => ({
      message,
      text,
      x: x1 + at * (x2 - x1),
      y: y1 + at * (y2 - y1)
    })).find((candidate) => !labels.some((other) => overlap(candidate, other)))
    if (label !== undefined) labels.push(label)
  }
  return labels
}

const overlap = (a: Label, b: Label): boolean =>
  Math.abs(a.y - b.y) < HEIGHT &&
  Math.abs(a.x - b.x) < ((a.text.length + b.text.length) / 2 + 1) * CHAR_WIDTH
