/**
 * The simulator needs Node in a few small modules. In a browser this one takes their place:
 * docs/site/.vitepress/config.ts lists them.
 */
import * as Effect from "effect/Effect"
import type * as Server from "../../../../src/testing/model-checker/serve.ts"
import type * as Files from "../../../../src/testing/simulator/run/files.ts"

/** A browser has no disk and no port, so the diagram and the server are kept here. */
export const captured: {
  page?: string
  answer?: (path: string) => Effect.Effect<Server.PageResponse>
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
  answers: (path: string) => Effect.Effect<Server.PageResponse, never, R>
) =>
  Effect.map(Effect.context<R>(), (context) => {
    captured.answer = (path) => Effect.provideContext(answers(path), context)
    return ""
  })

/** A browser does not report CPU time. */
export const getCpuMs = (): number => performance.now()
