import { expect, it, onTestFinished, vi } from "vitest"
import { compileProtos, makeRequest, runQuoratePlugin } from "../../../test/support/generateCode.ts"

const define = (name: string, body: string) => `syntax = "proto3"; package ${name}; ${body}`
const serve = (option: string) => `message M {} service S { rpc Read(M) returns (M) { ${option} } }`

it("warns once about Gorums options and unused Quorate options, but not ordinary files", () => {
  const files = {
    "gorums.proto": define(
      "gorums",
      `import "google/protobuf/descriptor.proto";
       extend google.protobuf.MethodOptions { bool quorumcall = 50004; }`
    ),
    "common.proto": define("common", `import public "gorums.proto";`),
    "old.proto": define(
      "old",
      `import "common.proto"; ${serve("option (gorums.quorumcall) = true;")}`
    ),
    "plain.proto": define("plain", serve("")),
    "forgot.proto": define("forgot", `import "quorate/v1/options.proto"; ${serve("")}`),
    "unused.proto": define("unused", "message M {}"),
    "shared.proto": define("shared", "message M {}"),
    "good.proto": define(
      "good",
      `import "quorate/v1/options.proto"; import "shared.proto";
       ${serve("option (quorate.v1.call) = QUORUM;")}`
    )
  }
  const warn = vi.spyOn(console, "warn").mockImplementation(() => {})
  onTestFinished(() => warn.mockRestore())
  runQuoratePlugin(makeRequest(compileProtos(files), Object.keys(files), "target=js+dts"))
  expect(warn.mock.calls.flat()).toEqual([
    expect.stringContaining("common.proto: Gorums options are ignored"),
    expect.stringContaining("old.proto: Gorums options are ignored"),
    expect.stringContaining("forgot.proto: generates nothing, because no method sets")
  ])
})
