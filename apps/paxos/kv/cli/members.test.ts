/** What `members list` believes of the answers of the members. */
import { create } from "@bufbuild/protobuf"
import { assert, it } from "vitest"
import { ChangeResponseSchema } from "../../../../gen/paxos/v1/members_pb.ts"
import { mergeEpochs } from "../../members.ts"

const epoch = (number: number, state: string, group = "old", connected = [1]) => ({
  number,
  state,
  connected,
  group: JSON.stringify({ group })
})
const here = (...epochs: Array<ReturnType<typeof epoch>>) =>
  create(ChangeResponseSchema, { epochs })
const summarize = (known: ReturnType<typeof mergeEpochs>) =>
  known.map(({ number, state, group, connected }) => [number, state, group.group, connected])

it("joins the answers, as members reach a state one after the other", () => {
  const answers = [here(epoch(2, "announced"), epoch(1, "active")), here(epoch(1, "closing"))]
  assert.deepStrictEqual(summarize(mergeEpochs(answers)), [
    [1, "closing", "old", [1]],
    [2, "announced", "old", [1]]
  ])
})

it("tells which members have begun with an epoch", () => {
  const connected = { ...epoch(2, "active"), connected: [3, 4] }
  const starting = { ...connected, starting: [4] }
  const begunIn = (...answers: Parameters<typeof mergeEpochs>) =>
    mergeEpochs(...answers)[0]!.caughtUp
  assert.deepStrictEqual(begunIn([here(starting)]), [3])
  assert.deepStrictEqual(begunIn([here(starting), here(connected)], 2), [3])
  assert.deepStrictEqual(begunIn([here(connected), here(connected)], 2), [3, 4])
})

it("believes no single member where one may lie, however often that says it", () => {
  const lie = epoch(9, "active", "mine", [4])
  const liar = here(lie, lie, epoch(1, "over", "mine", [4, 4]))
  const answers = [liar, here(epoch(1, "active")), here(epoch(1, "active"))]
  assert.deepStrictEqual(summarize(mergeEpochs(answers, 2)), [[1, "active", "old", [1]]])
})
