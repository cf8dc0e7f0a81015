type Cells = ReadonlyArray<string | number>

/** Formats a Markdown table, using the first row as its header. */
export const formatMarkdownTable = ([titles = [], ...rows]: ReadonlyArray<Cells>): string =>
  [titles, titles.map(() => "---"), ...rows].map((cells) => `| ${cells.join(" | ")} |`).join("\n")
