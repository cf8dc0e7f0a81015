/** Exports without type annotations, which declarations.test.ts compiles as a user's code. */
import type { Service } from "quorate"
import type { CommandSchema } from "quorate/gen/quorate/v1/application_pb.js"
import type {
  RecordSchema,
  Simplex
} from "../../examples/simplex/gen/simplex/v1/simplex_quorate.ts"
import {
  Storage,
  type StorageClient
} from "../../examples/storage/gen/storage/v1/storage_quorate.ts"

export const Archive = Storage.named("archive")
export const ArchiveClient = Archive.layer
export const MockClient = Storage.mock({})
export const nodes = Storage.nodes

export const call = (client: StorageClient) => ({
  functions: [client.get, client.read, client.notify, client.notifyAll] as const,
  result: client.read({}),
  replies: client.read.replies({}),
  correctable: client.read.correctable({})
})

interface Declared {
  readonly state: { view: number }
  readonly volatile: { timing: number }
  readonly record: typeof RecordSchema
  readonly lanes: "views"
  readonly timers: "timeout"
  readonly command: typeof CommandSchema
  readonly query: never
}

// Unlike an annotation, `satisfies` makes the compiler print the type of the handler's context.
export const submit = (({ wait }) => wait) satisfies Service.HandlerOf<Simplex, Declared, "submit">
export const vote = {
  lane: "views",
  index: ({ view }) => view,
  each: ({ wait }) => wait,
  agreed: ({ wait }) => wait
} satisfies Service.HandlerOf<Simplex, Declared, "vote">
export const onStart = (({ ignore }) => ignore("idle")) satisfies Service.HookOf<Simplex, Declared>
