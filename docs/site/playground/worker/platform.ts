/**
 * The simulator needs Node in a few small modules. In a browser this one takes their place:
 * docs/site/.vitepress/config.ts lists them.
 */
import * as Effect from "effect/Effect"
import type * as Server from "../../../../src/testing/model-checker/serve.ts"
import type * as Files from "../../../../src/testing/simulator/run/files.ts"

/** A browser has no disk and no port, so the diagram and the server are kept here. */
export const kept: {
  page?: string
  answer?: (path: string) => Effect.Effect<Server.Answer>
} = {}

export const readText: typeof Files.readText = (path) => {
  throw new Error(`cannot read ${path} in the playground: pass the contents of the file instead`)
}

export const keptSeeds: typeof Files.keptSeeds = () => []
export const keepSeed: typeof Files.keepSeed = () => {}

export const writePage: typeof Files.writePage = (_folder, name, page) => {
  kept.page = page
  return name
}

export const serve: typeof Server.serve = <R>(
  _port: number,
  answers: (path: string) => Effect.Effect<Server.Answer, never, R>
) =>
  Effect.map(Effect.context<R>(), (context) => {
    kept.answer = (path) => Effect.provideContext(answers(path), context)
    return ""
  })

/** A browser tells no CPU time. */
export const cpuMs = (): number => performance.now()
