/** Draws runs as a picture for print. */
import { init, type SeriesOption } from "echarts"
import { computeCurves, type Panel, type Point, resolveAxis } from "./curves.ts"

const WIDTH = 400
const HEIGHT = 290
const LEGEND_HEIGHT = 32
/** A letter is about so wide. No browser measures it here. */
const CHAR_WIDTH = 6.6

/** Curves differ without colours too. The colours are those of Okabe and Ito, 2008. */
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
 * Returns a picture as SVG, with panels beside each other, `columns` in a row. Those of a row that
 * show like values of one field have the same scale. An axis whose values differ more than tenfold
 * is logarithmic, and says so.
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
    const alike = curves.filter((_, at) => isAlike(panels[at]!, at))
    return buildPlot(panel, curves[index]!, alike.flatMap(listPoints), names)
  })
  const [first] = plots
  // Names at the side take room from all panels of a picture.
  const side = first?.side ?? 0
  const height = first?.height ?? HEIGHT
  const corner = (index: number) => ({
    left: side + (index % columns) * width,
    top: top + rowOf(index) * height
  })
  const size = { width: side + width * columns, height: corner(panels.length - 1).top + height }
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
        left: corner(index).left + (side > 0 ? 16 : 72),
        top: corner(index).top + 30,
        width: width - (side > 0 ? 48 : 92),
        height: height - 80,
        outerBoundsMode: "none"
      })),
      xAxis: plots.map(({ xAxis }, gridIndex) => ({ gridIndex, nameGap: 28, ...xAxis })),
      yAxis: plots.map(({ yAxis }, gridIndex) => ({
        gridIndex,
        nameGap: 52,
        ...yAxis,
        ...(side > 0 && gridIndex % columns > 0 && { axisLabel: { show: false } })
      })),
      series: plots.flatMap(({ series }, index) =>
        series.map((one) => ({ xAxisIndex: index, yAxisIndex: index, ...one }))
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
  /** The room for names at the left side, and the height that they need. */
  readonly side?: number
  readonly height?: number
}

/**
 * Numbers on the x-axis give lines, and names give bars. Many names stand below each other, each
 * with a dot.
 * @param scaled all points that the y-axis has to hold
 * @param names of all curves of the picture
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
  const isList = numbers.length === 0 && curves.size === 1 && xs.length > 5
  const isBars = numbers.length === 0 && !isList
  const series = [...curves].flatMap(([name, points], curve) => {
    const { color, symbol, type, opacity } = STYLES[names.indexOf(name) % STYLES.length]!
    const data = points.map(({ x, y }) => [x, y.median, y.low, y.high])
    const [across, along] = isList ? ["y", "x"] : ["x", "y"]
    const shape = isBars
      ? { type: "bar", itemStyle: { opacity }, ...BARS }
      : { type: isList ? "scatter" : "line", symbol, symbolSize: 8, lineStyle: { type } }
    const renderItem = drawWhisker(isList, isBars ? { curve, count: curves.size } : undefined)
    const interval = { type: "custom", renderItem, z: 3 }
    return [
      { name, color, data, ...shape, encode: { [across]: 0, [along]: 1 } },
      { name, color, data, ...interval, encode: { [across]: 0, [along]: [1, 2, 3] } }
    ]
  })
  const categories = { type: "category", data: xs, axisLabel: { interval: 0, fontSize: 11 } }
  if (isList) {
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

/** Small and large values are only both legible on a logarithmic scale. */
const needsLogScale = (values: ReadonlyArray<number>): boolean =>
  Math.min(...values) > 0 && Math.max(...values) > 10 * Math.min(...values)

const makeAxisLabel = (label: string, isLogarithmic: boolean) => ({
  name: isLogarithmic ? `${label}, log scale` : label,
  type: isLogarithmic ? "log" : "value",
  nameLocation: "middle"
})

/** 1, 2, 5, 10, 20 … over all powers of ten that anybody measures. */
const ROUND_NUMBERS = Array.from({ length: 24 }, (_, i) =>
  [1, 2, 5].map((it) => Number(`${it}e${i - 9}`))
).flat()

/** An axis that holds the values. A linear one begins at 0. */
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

/** An axis with a mark at each of the numbers. They stand true to scale, so slopes have meaning. */
const makeTickAxis = (label: string, numbers: ReadonlyArray<number>): object => {
  const [least, most] = [Math.min(...numbers), Math.max(...numbers)]
  const room = (most - least) / 12 || 1
  return {
    ...makeAxisLabel(label, needsLogScale(numbers)),
    ...(needsLogScale(numbers)
      ? { min: least / 1.3, max: most * 1.3 }
      : { min: least - room, max: most + room }),
    axisLabel: { customValues: numbers },
    axisTick: { customValues: numbers },
    axisLine: { onZero: false },
    splitLine: { show: false }
  }
}

type RenderItem = NonNullable<Extract<SeriesOption, { type?: "custom" }>["renderItem"]>
/** Draws an interval. @param bar which of the bars beside each other it belongs to */
const drawWhisker =
  (
    isLying: boolean,
    bar: { readonly curve: number; readonly count: number } | undefined
  ): RenderItem =>
  (_, api) => {
    const turned = ([across, along]: ReadonlyArray<number>) =>
      (isLying ? [along, across] : [across, along]) as [number, number]
    const at = (end: number) => turned(api.coord(turned([0, end].map((i) => +api.value(i)))))
    const [[middle, low], [, high]] = [at(2), at(3)]
    const across = middle + (bar ? api.barLayout({ ...BARS, ...bar })![bar.curve]!.offsetCenter : 0)
    const style = { stroke: bar ? "#000" : (api.visual("color") as string), lineWidth: 1.2 }
    const line = (from: ReadonlyArray<number>, to: ReadonlyArray<number>) => {
      const [[x1, y1], [x2, y2]] = [turned(from), turned(to)]
      return { type: "line", shape: { x1, y1, x2, y2 }, style } as const
    }
    const ends = [low, high].map((end) => line([across - 3, end], [across + 3, end]))
    const children = low === high ? [] : [line([across, low], [across, high]), ...ends]
    return { type: "group", children }
  }
