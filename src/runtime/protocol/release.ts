import * as Context from "effect/Context"

/** Tells the node that the next Effect of the client may begin. */
export const Release = Context.Reference<() => void>("quorate/Sequential/Release", {
  defaultValue: () => () => {}
})
