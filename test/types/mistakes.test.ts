/** Makes common mistakes in shipped protocols, and checks the compiler's first error. */
import { dirname } from "node:path"
import { expect, it } from "vitest"
import { compileFiles } from "../repository/compile.ts"
import { readSource } from "../repository/sources.ts"

const PLAIN = "apps/reliable-broadcast/bracha.ts"
const PARAMETERS = "apps/blocks/vcbc.ts"
const STATEFUL = "examples/epaxos/epaxos.ts"
const DURABLE = "examples/single-decree/decree.ts"
const COMPOSED = "examples/alea/alea.ts"

/** A file, a string in it, its mistaken replacement, and what the error must contain. */
const MISTAKES: ReadonlyArray<readonly [string, string, string, string]> = [
  [PLAIN, "forward.echo(message)", "forward.eco(message)", "Did you mean 'echo'?"],
  [PLAIN, "reply({ text:", "reply({ txt:", "Did you mean to write 'text'?"],
  [PLAIN, "oneCorrect:", "onecorrect:", "'onecorrect' does not exist"],
  [PLAIN, "broadcast: ({", "broadcast: async ({", "a handler cannot be async"],
  [PLAIN, "  echo: {", "  ecko: {", "ecko"],
  [PARAMETERS, "agreed: ({", "agred: ({", "'agred' does not exist"],
  [PARAMETERS, "self === parameters.sender", "self === parameters.sendr", "Did you mean 'sender'?"],
  [PARAMETERS, 'seen("send")', 'seen("sent")', '"sent"'],
  [PARAMETERS, 'faults: "byzantine"', 'faults: "bft"', '"bft"'],
  [PARAMETERS, "({ votes, self,", "({ message, self,", "'message' does not exist"],
  [DURABLE, "persist.chosen(", "persist.choosen(", "Did you mean 'chosen'?"],
  [DURABLE, "persist.chosen(chosen)", "persist(chosen)", "persist.FIELD"],
  [STATEFUL, "const none =", "state.executed = []; const none =", "is a read-only property"],
  [DURABLE, "{ text: chosen.text }, { call })", "{ text: chosen.text })", "Expected 2 arguments"],
  [DURABLE, 'setTimer("propose", 100', 'setTimer("timeout", 100', '"timeout"'],
  [STATEFUL, "acceptOk: { ...inInstance, ", "acceptOk: { ", "lane, index"],
  [STATEFUL, "perMember: true", "perMembr: true", "Did you mean to write 'perMember'?"],
  [STATEFUL, "onTurnEnd:", "onTurnEnded:", "Did you mean to write 'onTurnEnd'?"],
  [STATEFUL, "calls, reply, setLow", "calls, wait, reply, setLow", "'wait' does not exist"],
  [STATEFUL, "quorums.fast", "quorums.fats", "'fats' does not exist"],
  [COMPOSED, "{ proposer: self, slot }", "{ slot }", "'proposer' is missing"],
  [COMPOSED, "      aba: (context)", "      abba: (context)", "abba"],
  [COMPOSED, 'call: "agree"', 'call: "bval"', '"bval"'],
  [PARAMETERS, "votes.certificate }", "votes.certificate as Proof.Certificate }", "Proof.Verified"],
  [STATEFUL, "      commit: {", "      comit: {", "comit"],
  [COMPOSED, "filler: { ...inRound,", 'filler: { ...inRound, lane: "round",', '"round"']
]

const files = MISTAKES.map(([path, correct, mistaken], i) => {
  const text = readSource(path).text.replace(correct, mistaken)
  return [`mistake${i}.ts`, text.replaceAll('from ".', `from "../../${dirname(path)}/.`)] as const
})
// An unused variable is a symptom that editors only dim.
const options = { noUnusedLocals: false, noUnusedParameters: false, noEmit: true }
const lines = await compileFiles("tsconfig.json", new Map(files), options)
const errors = lines.join("\n").split(/\n(?=\S)/)

it.for([...MISTAKES.entries()])("the first error names mistake %i, on its line", ([i, mistake]) => {
  const [path, correct, , expected] = mistake
  const { text } = readSource(path)
  const line = text.slice(0, text.indexOf(correct)).split("\n").length
  const first = errors.find((error) => error.includes(`mistake${i}.ts(`))
  expect(first).toContain(`.ts(${line},`)
  expect(first).toContain(expected)
})
