/**
 * Keeps operations with new protobuf fields out of the log during a rolling upgrade.
 *
 * A replica that cannot interpret a committed operation must halt, so an upgraded leader could
 * otherwise halt all of its followers with one operation. Every replica therefore reports the
 * fields that it knows, in each promise and at each start. If an operation uses a field that
 * any replica lacks, the leader commits a rejection instead of the operation. The rejection fails
 * the call on every replica, so that a later leader cannot execute the operation either.
 *
 * Invariant: before a leader proposes a new operation, it knows the fields of every replica in the
 * quorum that elected it. Any other replica may not have reported its fields yet. If that replica
 * lacks a field that the operation uses, it halts until it is upgraded.
 */
import type { NodeId } from "quorate"
import type { On, When } from "./state.ts"

type Context = Parameters<When>[0]

/**
 * Announces this replica's fields at every start. Its promises would not suffice, because a leader
 * can be elected without them.
 */
export const announceFields = (
  { state, update, persist, forward }: Context,
  fields: Array<number>
) => {
  const restarts = state.restarts + 1
  return [
    update.own({ fields }),
    persist.restarts(restarts),
    forward.announce({ restarts, fields }, { to: "others" })
  ]
}

/** Records which of this replica's fields the author of a message does not know. */
export const compareFields = ({
  message,
  author,
  state,
  update
}: Pick<Context, "state" | "update"> & {
  readonly message: { readonly fields: ReadonlyArray<number> }
  readonly author: NodeId
}) => {
  const known = new Set(message.fields)
  const unknown = new Set(state.own.fields.filter((id) => !known.has(id)))
  const lacking = new Map(state.unknownFields)
  if (unknown.size > 0) lacking.set(author, unknown)
  else lacking.delete(author)
  return update.unknownFields(lacking)
}

export const announce: On<"announce"> = {
  lane: "replicas",
  index: () => 1,
  round: (m) => m.restarts,
  each: compareFields
}
