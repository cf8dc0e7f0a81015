/** Invalid options must fail code generation with the file, line, method, problem and fix. */
import type { CodeGeneratorRequest } from "@bufbuild/protobuf/wkt"
import { assert, describe, it } from "@effect/vitest"
import {
  compileProtos,
  makeRequest,
  runGenerator,
  runQuoratePlugin
} from "../../../test/support/generateCode.ts"

const HEAD = `syntax = "proto3";
package PACKAGE;
import "quorate/v1/options.proto";
message M { string text = 1; }
service S {
`
/** In the resulting file, `methods` start on line 6, and `after` follows the service. */
interface Case {
  readonly why: string
  readonly methods: ReadonlyArray<string>
  readonly after?: string
  readonly expected: ReadonlyArray<string>
}
const rpc = (name: string, kind: string, forwards: ReadonlyArray<string> = []): string => {
  const options = forwards.map((to) => ` option (quorate.v1.forwards) = "${to}";`)
  return `  rpc ${name}(M) returns (M) { option (quorate.v1.call) = ${kind};${options.join("")} }`
}
const ONLY = "remove the option, which applies only to MULTIPARTY and PHASE methods"
const MAP = [
  "but phase messages require a deterministic encoding",
  "use a repeated key-value message and sort it before sending"
].join("; ")
const abandoned = (kind: string): string =>
  rpc(`${kind[0]}1`, kind).replace(" }", " option (quorate.v1.on_cancel) = ABANDON; }")
/** Declares a signed method whose name is the first letter of its call type followed by 1. */
const signed = (kind: string): string =>
  rpc(`${kind[0]}1`, kind).replace(" }", " option (quorate.v1.signed) = true; }")

const CASES: ReadonlyArray<Case> = [
  {
    why: "a forward to an unknown name",
    methods: [rpc("A", "MULTIPARTY", ["Ecko"]), rpc("Echo", "PHASE")],
    expected: ["6: S.A forwards to unknown phase Ecko; available phases: Echo"]
  },
  {
    why: "a forward to a method that is not a phase",
    methods: [
      rpc("A", "MULTIPARTY", ["B"]),
      rpc("B", "QUORUM"),
      rpc("P", "PHASE"),
      rpc("Q", "PHASE")
    ],
    expected: ["6: S.A forwards to unknown phase B; available phases: P, Q"]
  },
  {
    why: "a forward from a phase to a method that is not a phase",
    methods: [rpc("P", "PHASE", ["A"]), rpc("A", "MULTIPARTY")],
    expected: ["6: S.P forwards to unknown phase A; available phases: P"]
  },
  {
    why: "forwards on other call types",
    methods: [
      rpc("A", "QUORUM", ["P"]),
      rpc("B", "RPC", ["P"]),
      rpc("C", "UNICAST", ["P"]),
      rpc("D", "MULTICAST", ["none"]),
      '  rpc E(M) returns (M) { option (quorate.v1.forwards) = "P"; }',
      rpc("P", "PHASE")
    ],
    expected: ["QUORUM", "RPC", "UNICAST", "MULTICAST", "RPC"].map(
      (kind, i) =>
        `${6 + i}: S.${"ABCDE"[i]} sets forwards (${i === 3 ? "none" : "P"}) ` +
        `but has call type ${kind}; ${ONLY}`
    )
  },
  {
    why: "streams",
    methods: [
      "  rpc A(stream M) returns (M) { option (quorate.v1.call) = MULTIPARTY; }",
      "  rpc P(M) returns (stream M) { option (quorate.v1.call) = PHASE; }",
      "  rpc R(stream M) returns (stream M);"
    ],
    expected: ["MULTIPARTY", "PHASE", "RPC"].map(
      (kind, i) =>
        `${6 + i}: S.${"APR"[i]} is a streaming ${kind} method, ` +
        "but only server streaming on RPC and QUORUM methods is supported; " +
        "make the method unary or move it to a service without Quorate options"
    )
  },
  {
    why: "a phase named none",
    methods: [rpc("A", "MULTIPARTY"), rpc("none", "PHASE")],
    expected: [
      '7: S.none uses the phase name "none", which is reserved by the forwards option; ' +
        "rename the method"
    ]
  },
  {
    why: "none combined with other forwards",
    methods: [rpc("A", "MULTIPARTY", ["P", "none"]), rpc("P", "PHASE")],
    expected: [
      '6: S.A combines "none" with other values in forwards; remove either "none" or the phases'
    ]
  },
  {
    why: "a duplicate forward",
    methods: [rpc("A", "MULTIPARTY", ["P", "P"]), rpc("P", "PHASE")],
    expected: ["6: S.A lists P twice in forwards; remove the duplicate"]
  },
  {
    why: "nested maps in phase messages, reported once for a recursive message",
    methods: [
      "  rpc P(Outer) returns (M) { option (quorate.v1.call) = PHASE; }",
      "  rpc Q(Flat) returns (M) { option (quorate.v1.call) = PHASE; }",
      "  rpc R(Outer) returns (Outer) { option (quorate.v1.call) = QUORUM; }"
    ],
    after: `message Outer { Outer self = 1; repeated Inner inners = 2; }
message Inner { map<string, M> labels = 1; }
message Flat { map<int32, string> names = 7; }`,
    expected: [
      `6: S.P contains map field Outer.inners.labels, ${MAP}`,
      `7: S.Q contains map field Flat.names, ${MAP}`
    ]
  },
  {
    why: "extensions in a phase message, but not in a request",
    methods: [rpc("P", "PHASE"), rpc("Q", "QUORUM")].map((it) => it.replace("(M)", "(Outer)")),
    after: `import "google/protobuf/descriptor.proto";
message Outer { google.protobuf.FileOptions inner = 1; }`,
    expected: [
      "6: S.P contains extensions in Outer.inner, but phase messages require a deterministic " +
        "encoding; replace the extension range with ordinary fields"
    ]
  },
  {
    why: "signed on unsupported call types and on messages with maps",
    methods: [
      ...["QUORUM", "UNICAST"].map(signed),
      "  rpc R(M) returns (M) { option (quorate.v1.signed) = true; }",
      signed("MULTIPARTY").replace("(M)", "(Flat)"),
      rpc("P", "PHASE")
    ],
    after: "message Flat { map<int32, string> names = 7; }",
    expected: [
      ...["QUORUM", "UNICAST", "RPC"].map(
        (kind, i) =>
          `${6 + i}: S.${["Q1", "U1", "R"][i]} sets signed but has call type ${kind}; ${ONLY}`
      ),
      `9: S.M1 contains map field Flat.names, ${MAP.replace("phase messages", "signed requests")}`
    ]
  },
  {
    why: "scheme on a method that is not a signed phase",
    methods: [signed("MULTIPARTY"), rpc("P", "PHASE")].map((method) =>
      method.replace(" }", " option (quorate.v1.scheme) = THRESHOLD; }")
    ),
    expected: [
      "6: S.M1 sets scheme but has call type MULTIPARTY; " +
        "remove the option, which applies only to PHASE methods",
      "7: S.P sets scheme but is not signed; add option (quorate.v1.signed) = true"
    ]
  },
  {
    why: "max_bytes on a method that is not a phase, or above the size of any message",
    methods: [rpc("A", "MULTIPARTY"), rpc("P", "PHASE")].map((method) =>
      method.replace(" }", " option (quorate.v1.max_bytes) = 2000000; }")
    ),
    expected: [
      "6: S.A sets max_bytes but has call type MULTIPARTY; " +
        "remove the option, which applies only to PHASE methods",
      "7: S.P sets max_bytes to 2000000; expected at most 1048576"
    ]
  },
  {
    why: "on_cancel on methods that are not MULTIPARTY",
    methods: ["QUORUM", "PHASE"].map(abandoned),
    expected: ["QUORUM", "PHASE"].map(
      (kind, i) =>
        `${6 + i}: S.${kind[0]}1 sets on_cancel but has call type ${kind}; ` +
        "remove the option, which applies only to MULTIPARTY methods"
    )
  },
  {
    why: "names that collide with generated names",
    methods: [rpc("A", "QUORUM")],
    after: `message SClient {}
enum SMethods { ZERO = 0; }
service T { ${rpc("A", "QUORUM")} }
service TClient { ${rpc("A", "QUORUM")} }`,
    expected: [
      "8: SClient conflicts with an interface generated for service S; rename the type",
      "9: SMethods conflicts with an interface generated for service S; rename the type",
      "11: TClient conflicts with an interface generated for service T; rename the type"
    ]
  },
  {
    why: "two methods with the same TypeScript name",
    methods: [rpc("Echo", "QUORUM"), rpc("echo", "QUORUM")],
    expected: ["7: S.echo and Echo both generate the TypeScript name echo; rename one method"]
  },
  {
    why: "several errors in one service",
    methods: [rpc("A", "MULTIPARTY", ["X", "Y"]), rpc("B", "RPC", ["P"]), rpc("P", "PHASE", ["Z"])],
    expected: [
      "6: S.A forwards to unknown phase X; available phases: P",
      "6: S.A forwards to unknown phase Y; available phases: P",
      `7: S.B sets forwards (P) but has call type RPC; ${ONLY}`,
      "8: S.P forwards to unknown phase Z; available phases: P"
    ]
  }
]
/** Services that the plugin must accept. */
const VALID_SERVICES = [
  [rpc("A", "MULTIPARTY", ["none"]), rpc("P", "PHASE", ["none"])],
  [rpc("P", "PHASE"), rpc("Q", "PHASE", ["P"])],
  [rpc("none", "QUORUM")],
  [signed("MULTIPARTY"), signed("PHASE")],
  [abandoned("MULTIPARTY"), rpc("P", "PHASE")]
]

const path = (i: number): string => `p${i}/p${i}.proto`
const text = (i: number, methods: ReadonlyArray<string>, after = ""): string =>
  `${HEAD.replace("PACKAGE", `p${i}`)}${methods.join("\n")}\n}\n${after}\n`
const all = [...CASES, ...VALID_SERVICES.map((methods) => ({ methods, after: "" }))]
const set = compileProtos(
  Object.fromEntries(all.map(({ methods, after }, i) => [path(i), text(i, methods, after)]))
)

const getRejection = (request: CodeGeneratorRequest): string => {
  try {
    runQuoratePlugin(request)
    return "not refused"
  } catch (error) {
    return (error as Error).message
  }
}
const request = (...paths: ReadonlyArray<string>) => makeRequest(set, paths, "target=ts")

describe("protoc-gen-quorate rejects invalid options", () => {
  for (const [i, { why, expected }] of CASES.entries()) {
    it(why, () => {
      const lines = expected.map((line) => `${path(i)}:${line}`)
      assert.equal(getRejection(request(path(i))), lines.join("\n"))
    })
  }
  it("reports the errors of several files together", () => {
    const lines = [0, 2].map((i) => `${path(i)}:${CASES[i]!.expected[0]}`)
    assert.equal(getRejection(request(path(0), path(2))), lines.join("\n"))
  })
  it("rejects the CommonJS import style", () => {
    const asked = makeRequest(set, [path(0)], "target=js,js_import_style=legacy_commonjs")
    const line = "unsupported js_import_style: Quorate generates only ES modules; remove the option"
    assert.equal(getRejection(asked), line)
  })
  it("returns the errors in its response instead of crashing when run as a process", () => {
    const { error, file } = runGenerator("protoc-gen-quorate", request(path(0)))
    assert.equal(error, `${path(0)}:${CASES[0]!.expected[0]}`)
    assert.deepEqual(file, [])
  })
})

describe("protoc-gen-quorate accepts valid options", () => {
  for (const [i, methods] of VALID_SERVICES.entries()) {
    it(methods.join("").replaceAll(/\s+/g, " "), () => {
      const printed = runQuoratePlugin(request(path(CASES.length + i)))
      assert.equal(Object.keys(printed).length, 1)
    })
  }
  it("lets a phase that is unreachable from any call reply to every call", () => {
    const file = "q/q.proto"
    const methods = [
      rpc("A", "MULTIPARTY", ["P"]),
      rpc("B", "MULTIPARTY", ["P"]),
      rpc("P", "PHASE", ["none"]),
      rpc("Timed", "PHASE", ["none"])
    ]
    const descriptors = compileProtos({
      [file]: text(0, methods).replace("package p0", "package q")
    })
    const [printed] = Object.values(runQuoratePlugin(makeRequest(descriptors, [file], "target=ts")))
    assert.include(printed, 'readonly timed: Service.Phase<M, never, "a" | "b">;')
  })
})
