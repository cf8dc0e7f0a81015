/**
 * Browser replacements for the few simulator modules that depend on Node.js.
 * docs/site/.vitepress/config.ts lists those modules.
 */
import * as Effect from "effect/Effect"
import type * as Server from "../../../../src/testing/model-checker/serve.ts"
import type * as Files from "../../../../src/testing/simulator/run/files.ts"

/** The diagram that the simulator would write to disk, and the handler that it would serve. */
export const captured: {
  page?: string
  handler?: (path: string) => Effect.Effect<Server.PageResponse>
} = {}

export const readText: typeof Files.readText = (path) => {
  throw new Error(`cannot read ${path} in the playground: pass the contents of the file instead`)
}

export const loadSeeds: typeof Files.loadSeeds = () => []
export const saveSeed: typeof Files.saveSeed = () => {}

export const writePage: typeof Files.writePage = (_folder, name, page) => {
  captured.page = page
  return name
}

export const serve: typeof Server.serve = <R>(
  _port: number,
  handler: (path: string) => Effect.Effect<Server.PageResponse, never, R>
) =>
  Effect.map(Effect.context<R>(), (context) => {
    captured.handler = (path) => Effect.provideContext(handler(path), context)
    return ""
  })

/** A browser does not report CPU time. */
export const getCpuMs = (): number => performance.now()
export const getWallMs = (): number => Date.now()
