import { type InputOptions, rolldown } from "rolldown"

/** How a program of this repository becomes one file: for users, for tests and for tools. */
export const BUNDLE_OPTIONS: InputOptions = {
  platform: "node",
  resolve: { conditionNames: ["quorate-source", "node"] },
  // A program is its side effects.
  treeshake: { moduleSideEffects: (id) => !id.includes("node_modules") }
}

/** Puts a program with all that it imports into one file. So it starts in half the time. */
export const bundle = async (
  program: string,
  file: string,
  options: Pick<InputOptions, "external"> = {}
): Promise<void> => {
  const bundled = await rolldown({
    ...BUNDLE_OPTIONS,
    ...options,
    input: program,
    makeAbsoluteExternalsRelative: false
  })
  await bundled.write({ file, codeSplitting: false })
}
