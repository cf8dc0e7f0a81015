import { describe, expect, it } from "vitest"
import { pruneDeclarations } from "./declarations.ts"

const prune = (files: Record<string, string>) =>
  Object.fromEntries(pruneDeclarations(["index.d.ts"], (path) => files[path]!))

describe("pruneDeclarations", () => {
  it("keeps the reachable declarations with their doc comments, and drops the rest", () => {
    const pruned = prune({
      "index.d.ts": 'export { start } from "./lib/start.ts";',
      "lib/start.d.ts": `import type * as Effect from "effect/Effect";
import { Base, type Unused } from "../base.ts";
interface Options extends Base { readonly Effect: import("../base.js").Id }
/** Starts. */
export declare const start: (options: Options) => void;
export declare const internal: Effect.Effect<Unused>;`,
      "base.d.ts": `declare const KEY: unique symbol;
export interface Base { [KEY]: 1 }
export type Id = string;
export type Unused = 1;`
    })
    expect(pruned["lib/start.d.ts"]).toBe(`import { Base as Base } from "../base.ts";
interface Options extends Base { readonly Effect: import("../base.js").Id }
/** Starts. */
export declare const start: (options: Options) => void;
export {};
`)
    expect(pruned["base.d.ts"]).toMatch(/KEY: unique.*Base.*Id = string;\nexport {};/s)
  })

  it.each([
    'import type * as E from "effect"; type B = E.Effect<1>; export type A = B[]',
    'import { E } from "effect"; declare class B extends E {} export type A = typeof B',
    'type B = import("effect").E; export interface A { b: B }'
  ])("names the public type that depends on a package: %s", (text) => {
    expect(() => prune({ "index.d.ts": text })).toThrow('on the package "effect": A -> B')
  })
})
