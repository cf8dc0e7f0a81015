import { create } from "@bufbuild/protobuf"
import { assert, it } from "vitest"
import { NodeStatusSchema } from "../../../gen/quorate/v1/cluster_pb.ts"
import { mergeEpochs } from "./epochViews.ts"

const epoch = (number: number, state: string, group = "old", connected = [1]) => ({
  number,
  state,
  connected,
  group: JSON.stringify({ group })
})
const report = (...epochs: Array<ReturnType<typeof epoch>>) => create(NodeStatusSchema, { epochs })
const isTwo = (reporters: ReadonlyArray<unknown>) => reporters.length >= 2
const summarize = (known: ReturnType<typeof mergeEpochs>) =>
  known.map(({ number, state, group, connected }) => [number, state, group.group, connected])

it("mergeEpochs reports each epoch's latest state when some members lag", () => {
  const answers = [report(epoch(2, "announced"), epoch(1, "active")), report(epoch(1, "closing"))]
  assert.deepStrictEqual(summarize(mergeEpochs(answers)), [
    [1, "closing", "old", [1]],
    [2, "announced", "old", [1]]
  ])
})

it("mergeEpochs does not attribute an epoch's state to a rival with the same number", () => {
  const answers = [report(epoch(2, "active")), report(epoch(2, "announced", "rival"))]
  assert.deepStrictEqual(summarize(mergeEpochs(answers)), [[2, "active", "old", [1]]])
})

it("mergeEpochs lists a member as caught up only if enough reports agree", () => {
  const connected = { ...epoch(2, "active"), connected: [3, 4] }
  const starting = { ...connected, starting: [4] }
  const begunIn = (...answers: Parameters<typeof mergeEpochs>) =>
    mergeEpochs(...answers)[0]!.caughtUp
  assert.deepStrictEqual(begunIn([report(starting)]), [3])
  assert.deepStrictEqual(begunIn([report(starting), report(connected)], isTwo), [3])
  assert.deepStrictEqual(begunIn([report(connected), report(connected)], isTwo), [3, 4])
})

it("mergeEpochs ignores a single Byzantine member, even if it repeats its report", () => {
  const forged = epoch(9, "active", "mine", [4])
  const byzantine = report(forged, forged, epoch(1, "over", "mine", [4, 4]))
  const answers = [byzantine, report(epoch(1, "active")), report(epoch(1, "active"))]
  assert.deepStrictEqual(summarize(mergeEpochs(answers, isTwo)), [[1, "active", "old", [1]]])
})
