import { Layer, ManagedRuntime } from "effect"
import type { GroupConfig } from "quorate"
import { Pbft } from "quorate/pbft"
import { WebGroup } from "quorate/platform-web"

// The page trusts this file, because its keys determine whose replies count.
export const group: GroupConfig = await (await fetch("/group.json")).json()

export const runtime = ManagedRuntime.make(
  Pbft.layer.pipe(Layer.provideMerge(WebGroup.layer(group, { url: "/quorate" })))
)
