/** Checks the JSON Schema for editors with an independent validator. */
import { dirname, join } from "node:path"
import { Ajv2020 } from "ajv/dist/2020.js"
import { describe, expect, it } from "vitest"
import { GroupConfigError, parseGroup } from "../../src/group/Group.ts"
import { PATHS, readSource } from "./sources.ts"

const SCHEMA = "gen/group.schema.json"
const readJson = (path: string) => JSON.parse(readSource(path).text)
const validate = new Ajv2020({ strict: true }).compile(readJson(SCHEMA))

const files = PATHS.filter(
  (path) => path.endsWith(".json") && /"faults": "(crash|byzantine)"/.test(readSource(path).text)
)
const node = { id: 1, address: "127.0.0.1:7001" }
const rule = { needed: 1, of: [1] }
const valid = { group: "demo", faults: "crash", durable: true, f: 0, nodes: [node] }

describe("the JSON Schema of the group file", () => {
  it("accepts every group file in the repository", () => {
    expect(files).toContain("apps/hetpaxos/payments.json")
    for (const path of files) {
      const config = readJson(path)
      validate(config)
      expect(validate.errors, path).toBeNull()
      if ("$schema" in config) expect(join(dirname(path), config.$schema), path).toBe(SCHEMA)
    }
  })

  it("accepts keys, access control and nested rules, as parseGroup does", () => {
    const config = {
      ...valid,
      nodes: [{ ...node, tls: true, key: "A".repeat(64) }],
      quorums: { read: { needed: 2, of: [1, rule] } },
      clients: ["b".repeat(64)],
      operators: [],
      allowAnonymous: "mounted"
    }
    for (const value of [valid, config]) {
      expect(validate(value)).toBe(true)
      expect(parseGroup(value, "g.json")).not.toBeInstanceOf(GroupConfigError)
    }
  })

  it.each([
    ["a misspelled key", { fault: "crash" }],
    ["a missing key", { durable: undefined }],
    ["null for an optional key", { epoch: null }],
    ["an unknown fault model", { faults: "pbft" }],
    ["a quoted Boolean", { durable: "true" }],
    ["a name with a space", { group: "my group" }],
    ["a negative f", { f: -1 }],
    ["a fractional epoch", { epoch: 1.5 }],
    ["an empty list of nodes", { nodes: [] }],
    ["a node ID of 0", { nodes: [{ ...node, id: 0 }] }],
    ["a misspelled key in a node", { nodes: [{ ...node, tsl: true }] }],
    ["an address without a port", { nodes: [{ id: 1, address: "localhost" }] }],
    ["a URL as an address", { nodes: [{ id: 1, address: "http://localhost:7001" }] }],
    ["a short public key", { nodes: [{ ...node, key: "abc" }] }],
    ["an unknown value of clients", { clients: "all" }],
    ["a nested rule without a threshold", { quorums: { a: { needed: 1, of: [{ of: [1] }] } } }],
    ["a numeric learner name", { learners: { 7: { quorum: rule } } }]
  ])("rejects %s, as parseGroup does", (_, change) => {
    const config = { ...valid, ...change }
    expect(validate(config)).toBe(false)
    expect(parseGroup(config, "g.json")).toBeInstanceOf(GroupConfigError)
  })

  it("describes fields with their doc comments", () => {
    expect(readJson(SCHEMA).properties.epoch.description).toMatch(/^The config.*\n\nDefault: 1$/)
  })
})
