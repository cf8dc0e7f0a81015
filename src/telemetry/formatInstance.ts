/** The maximum length of a lane's name. Anything longer is a session ID in hexadecimal. */
const LANE_CHARS_MAX = 20
const SESSION_CHARS_SHOWN = 6

/**
 * Formats the position of an event for a report or a diagram. A position has one of two forms:
 * - `lane/index` is an instance in a named sequence, such as a log slot. It is returned unchanged.
 * - `session/index` is a client's call. The session ID is long, so only its last digits are shown,
 *   as in `call 3fa9c1/2`.
 */
export const formatInstance = (instance: string): string => {
  const at = instance.lastIndexOf("/")
  return at > LANE_CHARS_MAX ? `call ${instance.slice(at - SESSION_CHARS_SHOWN)}` : instance
}
