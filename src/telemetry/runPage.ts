import { PAGE } from "./gen/page.ts"
import { type RecordedRun, serializeRun } from "./recordedRun.ts"

/** Returns an HTML page that shows a run as a space-time diagram. It needs no other file. */
export const renderRunPage = (run: RecordedRun): string =>
  // No text of a run can end the element that holds it.
  PAGE.replace('id="run">', (tag) => tag + serializeRun(run).replaceAll("<", "\\u003c"))
