/** Tests the charts. test/docs/benchmarksPage.test.ts also draws those of the benchmarks page. */

import { expect, it } from "vitest"
import { drawCharts } from "./charts.ts"
import { computeCurves } from "./curves.ts"
import { drawPlots } from "./drawPlots.ts"

const listTexts = (svg: string) =>
  Array.from(svg.matchAll(/>([^<>]+)<\/text>/g), ([, text]) => text)
/** Returns the horizontal position of a label. */
const getLabelX = (svg: string, text: string): number =>
  Number(new RegExp(`translate\\(([\\d.]+) [^>]*>${text}</text>`).exec(svg)![1])

it("computeCurves merges runs with the same x into a median and a confidence interval", () => {
  const runs = [3000, 1000, 2000].flatMap((p50Us) => [
    { name: "a", nodes: 4, p50Us },
    { name: "b", nodes: 4, p50Us: 2 * p50Us }
  ])
  expect([...computeCurves({ runs, x: "nodes", y: "p50Us", curves: "name" })]).toMatchObject([
    ["a", [{ x: 4, y: { median: 2, low: 1, high: 3 } }]],
    ["b", [{ x: 4, y: { median: 4, low: 2, high: 6 } }]]
  ])
})

it("computeCurves groups runs by the points field when x is itself measured", () => {
  const runs = [90, 100, 110].map((opsPerSec) => ({ inflight: 8, opsPerSec, p50Us: 1000 }))
  const curves = computeCurves({ runs, x: "opsPerSec", y: "p50Us", points: "inflight" })
  expect(curves.get("")).toMatchObject([{ x: 100 }])
})

it("drawPlots spaces numeric ticks to scale and labels a logarithmic axis", () => {
  const draw = (...nodes: ReadonlyArray<number>) =>
    drawPlots([
      { runs: nodes.map((it) => ({ nodes: it, p50Us: 500 })), x: "nodes", y: "p50Us" }
    ])[0]!
  const steps = (svg: string, ...[a, b, c]: readonly [string, string, string]) =>
    (getLabelX(svg, c) - getLabelX(svg, b)) / (getLabelX(svg, b) - getLabelX(svg, a))
  const [linear, wide] = [draw(4, 7, 16), draw(4, 40, 400)]
  expect(listTexts(linear)).toEqual(expect.arrayContaining(["Nodes", "Median latency (ms)"]))
  expect(steps(linear, "4", "7", "16")).toBeCloseTo(3)
  expect(listTexts(wide)).toContain("Nodes, log scale")
  expect(steps(wide, "4", "40", "400")).toBeCloseTo(1)
})

it("drawPlots rejects an unknown field and lists the available fields", () => {
  expect(() => drawPlots([{ runs: [{ nodes: 4, p50Us: 1 }], x: "nodes", y: "p50" }])).toThrow(
    'unknown field "p50" in a run: expected one of nodes, p50Us'
  )
})

it("drawPlots fits each axis to its own points, whatever the other panels show", () => {
  const runs = [40, 1_000].map((opsPerSec, load) => ({ load, opsPerSec, p50Us: 3_000 }))
  const bursts = [0, 0.1, 600].map((currentPerSec, second) => ({ second, currentPerSec }))
  const sizes = [0, 10, 20_000].map((opsPerSec, i) => ({ nodes: 4 + i, opsPerSec }))
  const [latency, timeline, scaling] = drawPlots([
    { runs, x: "opsPerSec", y: "p50Us", points: "load" },
    { runs: bursts, x: "second", y: "currentPerSec" },
    { runs: sizes, x: "nodes", y: "opsPerSec" }
  ]).map((svg) => listTexts(svg).join(" "))
  expect(latency).toMatch(/ 2.5 3 20 50 100 200 500 1K$/)
  expect(timeline).toMatch(/Throughput \(ops\/s\) .*0 100 200 300 400 500 600 /)
  expect(scaling).toMatch(/log scale .*0 10 100 1K 10K /)
})

it("drawPlots fits a column at 8 points, and distinguishes curves without color", () => {
  const runs = ["a", "b", "c", "d"].flatMap((name) => [4, 7].map((nodes) => ({ name, nodes })))
  const [svg] = drawPlots([{ runs, x: "nodes", y: "nodes", curves: "name" }])
  expect(svg).toMatch(/^<svg width="3.33in" [^>]*viewBox="0 0 360 /)
  expect(new Set(svg!.match(/\d+(?=px)/g))).toEqual(new Set(["12"]))
  expect(new Set(svg!.match(/stroke-dasharray="[^"]+"/g)).size).toBe(3)
})

it("drawCharts crosses out the points that lost calls, and plots an infinite latency", () => {
  const draw = (...runs: ReadonlyArray<readonly [p50Us: number, errors: number]>) => {
    const point = { system: "a", nodes: 4, payloadBytes: 16, fault: "none", unfinished: 0 }
    const empty = { processes: [], timeline: [], warnings: [], settings: {} }
    const results = runs.map(([p50Us, errors], i) => {
      return { ...point, ...empty, ratePerSec: 1 + i, opsPerSec: 1 + i, p50Us, errors }
    })
    return drawCharts(results as never)[0]!.svg
  }
  const countCrosses = (svg: string) => svg.match(/ d="M(?:[^"L]+L){11}[^"L]+Z"/g)?.length ?? 0
  const [healthy, lossy] = [draw([900, 0], [800, 0]), draw([900, 0], [800, 1], [Infinity, 9])]
  expect([healthy, lossy].map(countCrosses)).toEqual([0, 2])
  expect(listTexts(lossy)).toEqual(expect.arrayContaining(["× Calls lost: a", "lost"]))
  expect(healthy).not.toMatch(/lost/)
})
