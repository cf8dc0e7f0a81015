/** Renders benchmark runs as a printable SVG chart, using ECharts without a browser. */
import { createRequire } from "node:module"
import type { SeriesOption } from "echarts"
import { computeCurves, type Panel, type Point, resolveAxis } from "./curves.ts"

// The CommonJS build is one file, and loads a second faster than the hundreds of ES modules.
const { init }: typeof import("echarts") = createRequire(import.meta.url)("echarts")

const WIDTH = 400
const HEIGHT = 290
const LEGEND_HEIGHT = 32
/** The estimated width of a character in pixels, since there is no browser to measure text. */
const CHAR_WIDTH = 6.6

/** Curves remain distinguishable in grayscale. The palette is from Okabe and Ito, 2008. */
const STYLES = [
  { color: "#0072b2", symbol: "circle", type: "solid", opacity: 1 },
  { color: "#d55e00", symbol: "emptyRect", type: "dashed", opacity: 0.45 },
  { color: "#009e73", symbol: "triangle", type: "dotted", opacity: 0.9 },
  { color: "#e69f00", symbol: "emptyDiamond", type: "solid", opacity: 0.5 },
  { color: "#000000", symbol: "rect", type: "dashed", opacity: 0.7 },
  { color: "#cc79a7", symbol: "emptyCircle", type: "dotted", opacity: 0.6 },
  { color: "#56b4e9", symbol: "diamond", type: "solid", opacity: 1 }
] as const
const BARS = { barGap: "10%", barCategoryGap: "25%" } as const

/**
 * Returns an SVG chart with `columns` panels per row. Panels in the same row share a scale if they
 * show the same field at a similar magnitude. An axis whose values span more than a factor of ten
 * is logarithmic and is labeled as such, except in a bar chart.
 *
 * ```ts
 * const runs = [{ nodes: 4, ...four }, { nodes: 7, ...seven }]
 * writeFileSync("latency.svg", drawChart([{ runs, x: "nodes", y: "p50Us" }]))
 * ```
 *
 * @throws RangeError if a run lacks a field that a panel names
 */
export const drawChart = (panels: ReadonlyArray<Panel>, columns = panels.length): string => {
  const curves = panels.map(computeCurves)
  const names = [...new Set(curves.flatMap((each) => [...each.keys()]))]
  const shown = names.filter((name) => name !== "")
  const top = shown.length > 0 ? LEGEND_HEIGHT : 0
  const legendWidth = shown.reduce((sum, name) => sum + 64 + CHAR_WIDTH * name.length, 0)
  const width = Math.max(WIDTH, Math.ceil(legendWidth / columns))
  const rowOf = (index: number): number => Math.floor(index / columns)
  const plots = panels.map((panel, index) => {
    const isAlike = (other: Panel, at: number) =>
      rowOf(at) === rowOf(index) &&
      resolveAxis(other.y).field === resolveAxis(panel.y).field &&
      !needsLogScale(
        [at, index].map((it) => Math.min(...listPoints(curves[it]!).map(({ y }) => y.median)))
      )
    const sameScaleCurves = curves.filter((_, at) => isAlike(panels[at]!, at))
    return buildPlot(panel, curves[index]!, sameScaleCurves.flatMap(listPoints), names)
  })
  const [first] = plots
  // Category labels on the left shift every panel of the chart.
  const labelWidth = first?.side ?? 0
  const height = first?.height ?? HEIGHT
  const corner = (index: number) => ({
    left: labelWidth + (index % columns) * width,
    top: top + rowOf(index) * height
  })
  const size = {
    width: labelWidth + width * columns,
    height: corner(panels.length - 1).top + height
  }
  const chart = init(null, null, { renderer: "svg", ssr: true, ...size })
  try {
    chart.setOption({
      animation: false,
      backgroundColor: "#fff",
      textStyle: { fontFamily: "sans-serif", color: "#000" },
      legend: { top: 4, itemGap: 28, data: shown },
      title: panels.map(({ title = "" }, index) => ({
        text: title,
        left: corner(index).left + 66,
        top: corner(index).top + 2,
        textStyle: { fontSize: 13, color: "#000" }
      })),
      grid: panels.map((_, index) => ({
        left: corner(index).left + (labelWidth > 0 ? 16 : 72),
        top: corner(index).top + 30,
        width: width - (labelWidth > 0 ? 48 : 92),
        height: height - 80,
        outerBoundsMode: "none"
      })),
      xAxis: plots.map(({ xAxis }, gridIndex) => ({ gridIndex, nameGap: 28, ...xAxis })),
      yAxis: plots.map(({ yAxis }, gridIndex) => ({
        gridIndex,
        nameGap: 52,
        ...yAxis,
        ...(labelWidth > 0 && gridIndex % columns > 0 && { axisLabel: { show: false } })
      })),
      series: plots.flatMap(({ series }, index) =>
        series.map((option) => ({ xAxisIndex: index, yAxisIndex: index, ...option }))
      ) as Array<SeriesOption>
    })
    return chart.renderToSVGString()
  } finally {
    chart.dispose()
  }
}

type Curves = ReturnType<typeof computeCurves>
const listPoints = (curves: Curves): ReadonlyArray<Point> => [...curves.values()].flat()

interface Plot {
  readonly xAxis: object
  readonly yAxis: object
  readonly series: ReadonlyArray<object>
  /** The width of the category labels on the left of a dot plot. */
  readonly side?: number
  readonly height?: number
}

/**
 * Builds a line chart for numeric x values and a bar chart for categories. A single curve with more
 * than three categories becomes a horizontal dot plot instead.
 *
 * @param scaled all points that the value axis must cover
 * @param names the names of all curves in the chart, whose order determines each curve's style
 */
const buildPlot = (
  panel: Panel,
  curves: Curves,
  scaled: ReadonlyArray<Point>,
  names: ReadonlyArray<string>
): Plot => {
  const xs = [...new Set(listPoints(curves).map(({ x }) => x))]
  const ys = scaled.flatMap(({ y }) => [y.low, y.high])
  const [x, y] = [resolveAxis(panel.x).label, resolveAxis(panel.y).label]
  const numbers = xs.filter((value) => typeof value === "number")
  const isDotPlot = numbers.length === 0 && curves.size === 1 && xs.length > 3
  const isBars = numbers.length === 0 && !isDotPlot
  const series = [...curves].flatMap(([name, points], curve) => {
    const index = names.indexOf(name)
    const { color, opacity } = STYLES[index % STYLES.length]!
    // When the colors repeat, they are paired with other shapes.
    const { symbol, type } = STYLES[(index + Math.floor(index / STYLES.length)) % STYLES.length]!
    const data = points.map(({ x, y }) => [x, y.median, y.low, y.high])
    const [across, along] = isDotPlot ? ["y", "x"] : ["x", "y"]
    const shape = isBars
      ? { type: "bar", itemStyle: { opacity }, ...BARS }
      : { type: isDotPlot ? "scatter" : "line", symbol, symbolSize: 8, lineStyle: { type } }
    const renderItem = drawWhisker(isDotPlot, isBars ? { curve, count: curves.size } : undefined)
    const interval = { type: "custom", renderItem, z: 3 }
    return [
      { name, color, data, ...shape, encode: { [across]: 0, [along]: 1 } },
      { name, color, data, ...interval, encode: { [across]: 0, [along]: [1, 2, 3] } }
    ]
  })
  const categories = { type: "category", data: xs, axisLabel: { interval: 0, fontSize: 11 } }
  if (isDotPlot) {
    const yAxis = { ...categories, inverse: true, splitLine: { show: true } }
    const side = Math.ceil(CHAR_WIDTH * Math.max(...xs.map((name) => `${name}`.length)))
    return {
      xAxis: makeValueAxis(y, ys, needsLogScale(ys)),
      yAxis,
      series,
      side,
      height: 80 + 22 * xs.length
    }
  }
  const yAxis = makeValueAxis(y, ys, !isBars && needsLogScale(ys))
  if (isBars) return { xAxis: { ...categories, name: x, nameLocation: "middle" }, yAxis, series }
  const isMeasured = panel.points !== undefined
  const xAxis = isMeasured
    ? makeValueAxis(x, numbers, needsLogScale(numbers))
    : makeTickAxis(x, numbers)
  return { xAxis, yAxis, series }
}

/** Returns whether the values span so wide a range that a linear scale would hide small ones. */
const needsLogScale = (values: ReadonlyArray<number>): boolean =>
  Math.min(...values) > 0 && Math.max(...values) > 10 * Math.min(...values)

const makeAxisLabel = (label: string, isLogarithmic: boolean) => ({
  name: isLogarithmic ? `${label}, log scale` : label,
  type: isLogarithmic ? "log" : "value",
  nameLocation: "middle"
})

/** The 1-2-5 series from 1e-9 to 5e14, from which ticks and axis limits are chosen. */
const ROUND_NUMBERS = Array.from({ length: 24 }, (_, i) =>
  [1, 2, 5].map((it) => Number(`${it}e${i - 9}`))
).flat()

/** Creates an axis that covers `values`. A linear axis starts at 0. */
const makeValueAxis = (
  label: string,
  values: ReadonlyArray<number>,
  isLogarithmic: boolean
): object => {
  const [least, most] = [Math.min(...values), Math.max(...values)]
  const axis = {
    ...makeAxisLabel(label, isLogarithmic),
    axisLine: { show: false },
    axisTick: { show: false }
  }
  if (!(most > 0)) return axis
  if (!isLogarithmic) {
    const interval = ROUND_NUMBERS.find((step) => 6 * step >= most)!
    return { ...axis, min: 0, max: interval * Math.ceil(most / interval), interval }
  }
  const [min, max] = [
    ROUND_NUMBERS.findLast((it) => it <= least)!,
    ROUND_NUMBERS.find((it) => it >= most)!
  ]
  const all = ROUND_NUMBERS.filter((it) => it >= min && it <= max)
  const customValues = all.length > 7 ? all.filter((it) => Math.log10(it) % 1 === 0) : all
  const marks = { axisLabel: { customValues }, axisTick: { show: false, customValues } }
  return { ...axis, min, max, ...marks }
}

/** Creates an axis with a tick at each number. Ticks are spaced to scale to preserve slopes. */
const makeTickAxis = (label: string, numbers: ReadonlyArray<number>): object => {
  const [least, most] = [Math.min(...numbers), Math.max(...numbers)]
  const padding = (most - least) / 12 || 1
  return {
    ...makeAxisLabel(label, needsLogScale(numbers)),
    ...(needsLogScale(numbers)
      ? { min: least / 1.3, max: most * 1.3 }
      : { min: least - padding, max: most + padding }),
    axisLabel: { customValues: numbers },
    axisTick: { customValues: numbers },
    axisLine: { onZero: false },
    splitLine: { show: false }
  }
}

type RenderItem = NonNullable<Extract<SeriesOption, { type?: "custom" }>["renderItem"]>
/**
 * Returns a renderer for the error bar of a confidence interval.
 *
 * @param bar in a bar chart, the position of the bar within its group
 */
const drawWhisker =
  (
    isHorizontal: boolean,
    bar: { readonly curve: number; readonly count: number } | undefined
  ): RenderItem =>
  (_, api) => {
    const orient = ([across, along]: ReadonlyArray<number>) =>
      (isHorizontal ? [along, across] : [across, along]) as [number, number]
    const at = (end: number) => orient(api.coord(orient([0, end].map((i) => +api.value(i)))))
    const [[middle, low], [, high]] = [at(2), at(3)]
    const across = middle + (bar ? api.barLayout({ ...BARS, ...bar })![bar.curve]!.offsetCenter : 0)
    const style = { stroke: bar ? "#000" : (api.visual("color") as string), lineWidth: 1.2 }
    const line = (from: ReadonlyArray<number>, to: ReadonlyArray<number>) => {
      const [[x1, y1], [x2, y2]] = [orient(from), orient(to)]
      return { type: "line", shape: { x1, y1, x2, y2 }, style } as const
    }
    const ends = [low, high].map((end) => line([across - 3, end], [across + 3, end]))
    const children = low === high ? [] : [line([across, low], [across, high]), ...ends]
    return { type: "group", children }
  }
