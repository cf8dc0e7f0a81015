import { assert, it } from "vitest"
import { RED_AND_BLUE } from "../../test/support/hetpaxos/learners.ts"
import { GroupConfigError } from "./errors.ts"
import { type Group, parseGroup } from "./Group.ts"
import { decodePlan, toEpochPlan } from "./groupPlan.ts"
import { withLearnerView, withMemberView } from "./learnerViews.ts"

const config = RED_AND_BLUE
const { red, blue } = config.learners
const NONE = { learners: undefined, agree: undefined }

const parsed = (value: unknown): Group["Service"] => {
  const group = parseGroup(value, "g.json")
  if (group instanceof GroupConfigError) throw group
  return group
}

it("parseGroup accepts learners, each with its own quorums", () => {
  const { system } = parsed(config)
  assert.deepEqual(system.learners?.named, { red, blue })
  assert.equal(system.learner, "red")
  const { named } = system.forLearner("blue")
  assert.deepEqual([named("red").name, named("blue").name], ["red", "blue"])
})

it("the group digest covers the learners, their order and their agreements", () => {
  const changes = [
    {},
    NONE,
    { learners: { blue, red } },
    { agree: config.agree.map((one) => ({ ...one, while: { needed: 1, of: [3] } })) }
  ]
  const digests = changes.map((change) => parsed({ ...config, ...change }).digest.join())
  assert.equal(new Set(digests).size, changes.length)
})

it("an epoch description carries the learners to hosts that lack the group file", () => {
  const group = parsed(config)
  const read = decodePlan(toEpochPlan(group).encodedConfig, "payments")!.group
  assert.deepEqual(read.system.learners, group.system.learners)
  assert.deepEqual(read.digest, group.digest)
})

it("withMemberView uses the first learner that includes the member", () => {
  const view = (id: number) => withMemberView(parsed(config), id).system.learner
  assert.deepEqual([view(1), view(4), view(5)], ["red", "red", "blue"])
  assert.isUndefined(withMemberView(parsed({ ...config, ...NONE }), 1).system.learner)
})

it("withMemberView prefers the merged learner", () => {
  const group = parsed({ ...config, agree: config.agree.slice(-1) })
  assert.isDefined(group.system.merged())
  for (const id of [1, 5])
    assert.strictEqual(withMemberView(group, id).system, group.system.merged())
})

it("decodePlan keeps the learner view in later epochs as long as that learner exists", () => {
  const blues = (group: Group["Service"]) => withLearnerView(group, "blue")
  const next = (change: object) =>
    decodePlan(
      toEpochPlan(parsed({ ...config, epoch: 2, ...change })).encodedConfig,
      "payments",
      blues
    )!
  assert.equal(next({}).system.learner, "blue")
  const green = { learners: { green: { quorum: { needed: 4, of: [1, 2, 3, 4, 5] } } } }
  const agree = [{ learners: ["green"], while: green.learners.green.quorum }]
  assert.equal(next({ ...NONE, ...green, agree }).system.learner, "green")
  assert.isUndefined(next(NONE).system.learner)
})

const invalidGroups: ReadonlyArray<readonly [string, object, RegExp]> = [
  [
    "learners in a crash-tolerant group",
    { faults: "crash" },
    /^g\.json: "learners": .*; set "faults": "byzantine"$/
  ],
  [
    "learners combined with f",
    { f: 1 },
    /^g\.json: "f": .* "agree" defines which nodes may be .*; remove "f"/
  ],
  [
    "agreements without learners",
    { learners: undefined },
    /^g\.json: "agree": the group has no learners; /
  ],
  [
    "a list of learners",
    { learners: [red] },
    /^g\.json: "learners": .* is not an object; expected \{ "NA/
  ],
  [
    "an empty set of learners",
    { learners: {} },
    /^g\.json: "learners" has 0 entries; expected 1 to 64$/
  ],
  [
    "a numeric learner name",
    { learners: { 7: red } },
    /learners\.7: invalid learner name "7"; expected/
  ],
  [
    "a learner without a quorum",
    { learners: { red: {}, blue } },
    /^g\.json: learners\.red: missing key "quorum"; expected a rule such as \{ "needed"/
  ],
  [
    "an unknown key in a learner",
    { learners: { red: { ...red, trusts: 1 }, blue } },
    /^g\.json: learners\.red: unknown key "trusts"; expected one of quorum$/
  ],
  [
    "a quorum of unknown nodes",
    { learners: { red: { quorum: { needed: 1, of: [9] } }, blue } },
    /^g\.json: learners\.red\.quorum\.of\[0\]: unknown node 9; expected a node ID/
  ],
  [
    "a node that no learner needs",
    { learners: { red, blue: red } },
    /: "learners": node 5 is not in any learner's quorum; add the node .* from "nodes"$/
  ],
  [
    "an unknown learner",
    { agree: [{ learners: ["green"], while: red.quorum }] },
    /^g\.json: agree\[0\]\.learners: unknown learner "green"; expected names from "red", "blue"$/
  ],
  [
    "a string instead of a list",
    { agree: [{ learners: "red" }] },
    /\.learners: invalid value "red"; expected a list of names from "learners"$/
  ],
  [
    "a duplicate learner",
    { agree: [{ learners: ["red", "red"], while: red.quorum }] },
    /\.learners: duplicate learner; list each learner once/
  ],
  [
    "missing agreements",
    { agree: undefined },
    /^g\.json: "agree": missing value; expected \[\{ "learners"/
  ],
  [
    "an agreement that is not a list",
    { agree: {} },
    /^g\.json: "agree": invalid value \{\}; expected \[\{ /
  ],
  [
    "a learner that may decide twice",
    { agree: [config.agree[0]] },
    /^g\.json: "agree": learner "blue" is not in any agreement, so it could .*; add \{ "learners"/
  ],
  [
    "a learner with the name of a quorum",
    { quorums: { red: red.quorum } },
    /^g\.json: "quorums": quorum name "red" conflicts with a learner .*; rename the quorum/
  ]
]
it.each(invalidGroups)("parseGroup rejects %s with a one-line error", (_, change, message) => {
  const group = parseGroup({ ...config, ...change }, "g.json")
  assert.instanceOf(group, GroupConfigError)
  assert.match((group as GroupConfigError).message, message)
  assert.notInclude((group as GroupConfigError).message, "\n")
})
