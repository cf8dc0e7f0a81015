/** Renders runs as SVG plots for a column of a paper, using ECharts without a browser. */
import { createRequire } from "node:module"
import type { SeriesOption } from "echarts"
import { computeCurves, type Panel, type Point, resolveAxis } from "./curves.ts"

// The CommonJS build is one file, and loads a second faster than the hundreds of ES modules.
const { init }: typeof import("echarts") = createRequire(import.meta.url)("echarts")

/** A plot is as wide as a column of an ACM paper, where its 12-pixel font prints at 8 points. */
const WIDTH = { inches: 3.33, pixels: 360 }
const LINE_HEIGHT = 20
/** The estimated width of a character in pixels, since there is no browser to measure text. */
const CHAR_WIDTH = 6.8

/** Shapes and dashes identify a curve without color. The palette is from Okabe and Ito, 2008. */
const STYLES = [
  { color: "#0072b2", symbol: "circle", type: "solid" },
  { color: "#d55e00", symbol: "emptyRect", type: [6, 3] },
  { color: "#009e73", symbol: "triangle", type: [2, 2] },
  { color: "#000000", symbol: "emptyDiamond", type: [8, 2, 2, 2] },
  { color: "#cc79a7", symbol: "rect", type: [12, 4] },
  { color: "#e69f00", symbol: "emptyCircle", type: [2, 5] },
  { color: "#56b4e9", symbol: "diamond", type: [4, 4] }
] as const
/** Replaces the marker of a point that is crossed out. */
const CROSS = {
  type: "scatter",
  symbol: "path://M0 1L1 0 5 4 9 0 10 1 6 5 10 9 9 10 5 6 1 10 0 9 4 5Z",
  symbolSize: 11,
  itemStyle: { opacity: 1 },
  z: 4
}
/** A curve over time has a marker at only one in this many points. */
const MARKER_SPACING = 5
/** The distance between the curves in one row of a dot plot, in pixels. */
const DOT_SPACING = 10

type Curves = ReturnType<typeof computeCurves>
const listPoints = (curves: Curves): ReadonlyArray<Point> => [...curves.values()].flat()

/**
 * Returns an SVG document for each panel. A curve has the same style in all of them, but each axis
 * covers only its own points. A scale that spans more than a factor of 20 is logarithmic.
 *
 * @throws RangeError if a run lacks a field that a panel names
 */
export const drawPlots = (panels: ReadonlyArray<Panel>): ReadonlyArray<string> => {
  const all = panels.map((panel) => ({ panel, curves: computeCurves(panel) }))
  return all.map(({ panel, curves }) => {
    const alike = all.filter((other) => other.panel.curves === panel.curves)
    const names = [...new Set(alike.flatMap((other) => [...other.curves.keys()]))]
    return render(panel, [...curves.keys()], buildPlot(panel, curves, names))
  })
}

interface Plot {
  readonly xAxis: object
  readonly yAxis: object
  readonly series: ReadonlyArray<object>
  readonly hasLines: boolean
  /** The space for the labels on the left, and the height of the area for the data. */
  readonly left: number
  readonly height: number
}

const LINE = new RegExp(`\\S.{0,${Math.floor(WIDTH.pixels / CHAR_WIDTH)}}(?= |$)|\\S+`, "g")
const wrap = (text: string): ReadonlyArray<string> => text.match(LINE) ?? []

const render = (panel: Panel, names: ReadonlyArray<string>, plot: Plot): string => {
  const headings = [panel.title || [], (panel.notes ?? []).flatMap(wrap)].flat()
  const legend = names.filter((name) => name !== "")
  const rows: Array<Array<string>> = []
  for (const name of legend) {
    const row = [...(rows.at(-1) ?? []), name]
    const fits = 48 * row.length + CHAR_WIDTH * row.join("").length <= WIDTH.pixels
    if (fits && row.length > 1) rows.at(-1)!.push(name)
    else rows.push([name])
  }
  const top = LINE_HEIGHT * (headings.length + rows.length) + 12
  const size = { width: WIDTH.pixels, height: top + plot.height + 44 }
  const chart = init(null, null, { renderer: "svg", ssr: true, ...size })
  try {
    chart.setOption({
      animation: false,
      backgroundColor: "#fff",
      textStyle: { fontFamily: "Helvetica, Arial, sans-serif", color: "#000" },
      title: headings.map((text, i) => ({
        text,
        top: LINE_HEIGHT * i,
        padding: 3,
        textStyle: { ...BLACK, fontSize: 12, fontWeight: text === panel.title ? "bold" : "normal" }
      })),
      legend: rows.map((data, i) => ({
        data,
        top: LINE_HEIGHT * (headings.length + i),
        itemWidth: plot.hasLines ? 34 : 10,
        itemHeight: 10,
        itemGap: 12,
        textStyle: BLACK
      })),
      grid: { left: plot.left, right: 24, top, height: plot.height, outerBoundsMode: "none" },
      xAxis: { nameLocation: "middle", nameGap: 26, ...plot.xAxis },
      yAxis: { nameLocation: "middle", nameGap: plot.left - 16, ...plot.yAxis },
      series: plot.series as Array<SeriesOption>
    })
    const inches = (pixels: number) => `${((pixels * WIDTH.inches) / WIDTH.pixels).toFixed(2)}in`
    const printed = `<svg width="${inches(size.width)}" height="${inches(size.height)}"`
    const svg = chart.renderToSVGString().replace(/^<svg width="\d+" height="\d+"/, printed)
    // Some converters to PDF ignore `dominant-baseline`.
    return svg.replaceAll('dominant-baseline="central"', 'dy="0.35em"')
  } finally {
    chart.dispose()
  }
}

/**
 * Builds a line chart for numeric x values, and a horizontal dot plot for categories.
 * @param names the names of the curves in all panels, whose order determines each curve's style
 */
const buildPlot = (panel: Panel, curves: Curves, names: ReadonlyArray<string>): Plot => {
  const xs = [...new Set(listPoints(curves).map(({ x }) => x))]
  const numbers = xs.filter((value) => typeof value === "number")
  const [isDotPlot, isTimeline] = [numbers.length === 0, panel.x === "second"]
  const { label } = resolveAxis(panel.x)
  const ys = listPoints(curves).flatMap(({ y }) => [y.low, y.median, y.high])
  // A timeline falls close to zero during a stall, which says nothing about its range.
  const yScale = makeScale(resolveAxis(panel.y).label, ys, !isTimeline && needsLogScale(ys))
  const xScale =
    panel.points === undefined ? undefined : makeScale(label, numbers, needsLogScale(numbers))
  const series = [...curves].flatMap(([name, points], position) => {
    // Equal results would hide each other in a row.
    const offset = isDotPlot ? DOT_SPACING * (position - (curves.size - 1) / 2) : 0
    const index = names.indexOf(name)
    const { color, type } = STYLES[index % STYLES.length]!
    // When the colors repeat, they are paired with other shapes.
    const { symbol } = STYLES[(index + Math.floor(index / STYLES.length)) % STYLES.length]!
    const data = points.map(({ x, y }) => [
      xScale?.place(Number(x)) ?? x,
      ...[y.median, y.low, y.high].map(yScale.place)
    ])
    const [across, along] = isDotPlot ? ["y", "x"] : ["x", "y"]
    const symbolSize = (_: unknown, { dataIndex: i }: { readonly dataIndex: number }) =>
      (isTimeline ? (i + index) % MARKER_SPACING > 0 : points[i]!.isCrossed) ? 0 : 8
    const marker = { symbol, symbolSize, symbolOffset: [0, offset] }
    const shape = { type: isDotPlot ? "scatter" : "line", ...marker, lineStyle: { type } }
    const whisker = { type: "custom", renderItem: drawWhisker(isDotPlot, offset), z: 3 }
    const curve = { name, color, data, ...shape, encode: { [across]: 0, [along]: 1 } }
    const interval = { name, color, data, ...whisker, encode: { [across]: 0, [along]: [1, 2, 3] } }
    const crossed = data.filter((_, i) => points[i]!.isCrossed)
    const crosses = {
      ...CROSS,
      color,
      data: crossed,
      symbolOffset: [0, offset],
      encode: curve.encode
    }
    return isTimeline ? [curve] : [curve, interval, ...(crossed.length > 0 ? [crosses] : [])]
  })
  if (isDotPlot) {
    const yAxis = {
      type: "category",
      data: xs,
      inverse: true,
      axisLabel: { ...BLACK, interval: 0 }
    }
    const left = 16 + CHAR_WIDTH * Math.max(...xs.map((name) => `${name}`.length))
    const height = (16 + DOT_SPACING * curves.size) * xs.length
    return { xAxis: yScale.axis, yAxis, series, hasLines: false, left, height }
  }
  const xAxis = xScale?.axis ?? (isTimeline ? makeTimeAxis(label) : makeTickAxis(label, numbers))
  return { xAxis, yAxis: yScale.axis, series, hasLines: true, left: 62, height: 180 }
}

const BLACK = { color: "#000" }

/** Returns whether the values span so wide a range that a linear scale would hide small ones. */
const needsLogScale = (values: ReadonlyArray<number>): boolean =>
  Math.max(...values.filter(Number.isFinite)) > 20 * Math.min(...values.filter((it) => it > 0))

const makeAxis = (label: string, isLogarithmic: boolean) => ({
  name: isLogarithmic ? `${label}, log scale` : label,
  type: isLogarithmic ? "log" : "value",
  nameTextStyle: BLACK,
  nameMoveOverlap: false
})

/** The 1-2-5 series from 1e-9 to 5e14, from which ticks and axis limits are chosen. */
const ROUND_NUMBERS = Array.from({ length: 24 }, (_, i) =>
  [1, 2, 5].map((it) => Number(`${it}e${i - 9}`))
).flat()

/** Abbreviates large numbers, as in 20K, which would not fit beside the plot. */
const formatTick = (value: number): string =>
  value.toLocaleString("en-US", { notation: "compact", maximumSignificantDigits: 3 })

interface Scale {
  readonly axis: object
  /** Returns the coordinate at which a value is drawn. */
  readonly place: (value: number) => number
}

/**
 * Covers `all`. A linear scale starts at 0, and a logarithmic one can have a tick for 0. Infinite
 * values have their own tick beyond the others, labeled with a word because ∞ prints too small.
 */
const makeScale = (label: string, all: ReadonlyArray<number>, isLogarithmic: boolean): Scale => {
  const values = [...new Set(all)].filter(Number.isFinite)
  const { min, max, beyond, ticks } = (isLogarithmic ? getLogRange : getLinearRange)(values)
  const hasInfinity = all.includes(Infinity)
  const customValues = hasInfinity ? [...ticks, beyond] : ticks
  const formatter = (value: number) => {
    if (value > 1.01 * max) return "lost"
    return formatTick(values.includes(0) && value < 1.01 * min ? 0 : value)
  }
  const axis = {
    ...makeAxis(label, isLogarithmic),
    min,
    max: hasInfinity ? beyond : max,
    axisLine: { show: false },
    axisLabel: { ...BLACK, customValues, formatter },
    axisTick: { show: false, customValues }
  }
  return { axis, place: (value) => Math.min(Math.max(value, min), beyond) }
}

const getLinearRange = (values: ReadonlyArray<number>) => {
  const most = Math.max(0, ...values) || 1
  const step = ROUND_NUMBERS.find((it) => 6 * it >= most)!
  const ticks = Array.from({ length: Math.ceil(most / step) + 1 }, (_, i) => i * step)
  return { min: 0, max: ticks.at(-1)!, beyond: ticks.at(-1)! + step, ticks }
}

const getLogRange = (values: ReadonlyArray<number>) => {
  const least = Math.min(...values.filter((it) => it > 0))
  const min = values.includes(0)
    ? 10 ** Math.floor(Math.log10(least / 2))
    : ROUND_NUMBERS.findLast((it) => it <= least)!
  const max = ROUND_NUMBERS.find((it) => it >= Math.max(...values))!
  const round = ROUND_NUMBERS.filter((it) => it >= min && it <= max)
  const ticks = round.length > 8 ? round.filter((it) => Math.log10(it) % 1 === 0) : round
  return { min, max, beyond: max * (max / min) ** 0.15, ticks }
}

const makeTimeAxis = (label: string): object => ({
  ...makeAxis(label, false),
  min: "dataMin",
  max: "dataMax",
  axisLabel: { ...BLACK, showMinLabel: false, showMaxLabel: false }
})

/** Creates an axis with a tick at each number. Ticks are spaced to scale to preserve slopes. */
const makeTickAxis = (label: string, numbers: ReadonlyArray<number>): object => {
  const [least, most] = [Math.min(...numbers), Math.max(...numbers)]
  const padding = (most - least) / 12 || 1
  return {
    ...makeAxis(label, needsLogScale(numbers)),
    ...(needsLogScale(numbers)
      ? { min: least / 1.3, max: most * 1.3 }
      : { min: least - padding, max: most + padding }),
    axisLabel: { ...BLACK, customValues: numbers },
    axisTick: { customValues: numbers },
    axisLine: { onZero: false },
    splitLine: { show: false }
  }
}

type RenderItem = NonNullable<Extract<SeriesOption, { type?: "custom" }>["renderItem"]>

/** Returns a renderer for the error bar of a confidence interval. */
const drawWhisker =
  (isHorizontal: boolean, offset: number): RenderItem =>
  (_, api) => {
    const orient = ([across, along]: ReadonlyArray<number>) =>
      (isHorizontal ? [along, across] : [across, along]) as [number, number]
    const at = (end: number) => orient(api.coord(orient([0, end].map((i) => +api.value(i)))))
    const [[center, low], [, high]] = [at(2), at(3)]
    const across = center + offset
    const style = { stroke: api.visual("color") as string, lineWidth: 1.2 }
    const line = (from: ReadonlyArray<number>, to: ReadonlyArray<number>) => {
      const [[x1, y1], [x2, y2]] = [orient(from), orient(to)]
      return { type: "line", shape: { x1, y1, x2, y2 }, style } as const
    }
    const ends = [low, high].map((end) => line([across - 3, end], [across + 3, end]))
    const children = low === high ? [] : [line([across, low], [across, high]), ...ends]
    return { type: "group", children }
  }
