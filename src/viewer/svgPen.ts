/**
 * Records drawing commands as SVG, so that a diagram can be exported for papers and slides. It
 * implements only the subset of the canvas API that paint.ts uses.
 */

/** The subset of the canvas API that `Painter` uses. */
export type Pen = Pick<
  CanvasRenderingContext2D,
  | "fillStyle"
  | "strokeStyle"
  | "lineWidth"
  | "font"
  | "textAlign"
  | "save"
  | "restore"
  | "translate"
  | "setLineDash"
  | "fillRect"
  | "fillText"
  | "strokeText"
  | "beginPath"
  | "moveTo"
  | "lineTo"
  | "arc"
  | "stroke"
  | "fill"
>

const escapeXml = (text: string): string =>
  text.replaceAll("&", "&amp;").replaceAll("<", "&lt;").replaceAll('"', "&quot;")
const round = (value: number): number => Math.round(10 * value) / 10

const ANCHORS: { readonly [align: string]: string } = { center: "middle", right: "end" }

/** A substitute for `Path2D`, whose path data cannot be read back. */
export class SvgPath {
  data = ""

  moveTo(x: number, y: number): void {
    this.data += `M${round(x)} ${round(y)}`
  }
  lineTo(x: number, y: number): void {
    this.data += `L${round(x)} ${round(y)}`
  }
  /** Draws a full circle. Partial arcs are not supported. */
  arc(x: number, y: number, radius: number): void {
    const half = `a${radius} ${radius} 0 0 0`
    this.data += `M${round(x - radius)} ${round(y)}${half} ${2 * radius} 0${half} ${-2 * radius} 0`
  }
}

export class SvgPen extends SvgPath implements Pen {
  fillStyle = ""
  strokeStyle = ""
  lineWidth = 1
  font = ""
  textAlign: CanvasTextAlign = "start"
  private dash = ""
  private openGroups = 0
  private readonly parts: Array<string> = []

  save(): void {}
  restore(): void {
    for (; this.openGroups > 0; this.openGroups--) this.parts.push("</g>")
  }
  translate(x: number, y: number): void {
    this.openGroups++
    this.parts.push(`<g transform="translate(${x} ${y})">`)
  }
  setLineDash(dash: Iterable<number>): void {
    this.dash = [...dash].join(" ")
  }

  fillRect(x: number, y: number, width: number, height: number): void {
    const size = `width="${round(width)}" height="${round(height)}"`
    this.parts.push(`<rect x="${round(x)}" y="${round(y)}" ${size} fill="${this.fillStyle}"/>`)
  }
  fillText(text: string, x: number, y: number): void {
    this.text(text, x, y, `fill="${this.fillStyle}"`)
  }
  strokeText(text: string, x: number, y: number): void {
    this.text(text, x, y, `fill="none" ${this.line()}`)
  }
  private text(text: string, x: number, y: number, paint: string): void {
    const anchor = ANCHORS[this.textAlign] ?? "start"
    const at = `x="${round(x)}" y="${round(y)}" text-anchor="${anchor}"`
    this.parts.push(`<text ${at} style="font: ${this.font}" ${paint}>${escapeXml(text)}</text>`)
  }

  beginPath(): void {
    this.data = ""
  }
  stroke(path: unknown = this): void {
    this.path(path, `fill="none" ${this.line()}`)
  }
  fill(path: unknown = this): void {
    this.path(path, `fill="${this.fillStyle}"`)
  }
  private path(path: unknown, paint: string): void {
    const { data } = path as SvgPath
    if (data !== "") this.parts.push(`<path d="${data}" ${paint}/>`)
  }
  private line(): string {
    const dash = this.dash && ` stroke-dasharray="${this.dash}"`
    return `stroke="${this.strokeStyle}" stroke-width="${this.lineWidth}"${dash}`
  }

  toSvg(width: number, height: number): string {
    const size = `width="${width}" height="${height}" viewBox="0 0 ${width} ${height}"`
    return `<svg xmlns="http://www.w3.org/2000/svg" ${size}>\n${this.parts.join("\n")}\n</svg>\n`
  }
}
