/** Compiles .proto sources with buf in a temporary directory, and runs code generators on them. */
import { spawnSync } from "node:child_process"
import { cpSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"
import { create, fromBinary, toBinary } from "@bufbuild/protobuf"
import {
  type CodeGeneratorRequest,
  CodeGeneratorRequestSchema,
  type CodeGeneratorResponse,
  CodeGeneratorResponseSchema,
  type FileDescriptorSet,
  FileDescriptorSetSchema
} from "@bufbuild/protobuf/wkt"
import { plugin } from "../../packages/protoc-gen-quorate/src/plugin.ts"

const repo = new URL("../..", import.meta.url).pathname

/** Compiles .proto sources, keyed by path. They may import `quorate/v1/*.proto`. */
export const compileProtos = (files: Record<string, string>): FileDescriptorSet => {
  const folder = mkdtempSync(join(tmpdir(), "quorate-protos-"))
  try {
    cpSync(join(repo, "proto/quorate"), join(folder, "quorate"), { recursive: true })
    writeFileSync(join(folder, "buf.yaml"), "version: v2\n")
    for (const [path, text] of Object.entries(files)) {
      mkdirSync(dirname(join(folder, path)), { recursive: true })
      writeFileSync(join(folder, path), text)
    }
    const output = "-#format=bin"
    const build = run("buf", ["build", "--as-file-descriptor-set", "-o", output], undefined, folder)
    return fromBinary(FileDescriptorSetSchema, build)
  } finally {
    rmSync(folder, { recursive: true })
  }
}

const run = (
  command: string,
  args: ReadonlyArray<string>,
  input: Uint8Array | undefined,
  cwd = repo
): Uint8Array => {
  const result = spawnSync(join(repo, "node_modules/.bin", command), args, {
    cwd,
    ...(input && { input }),
    maxBuffer: 1 << 26
  })
  if (result.status !== 0) throw new Error(`${command}: ${result.stderr}`)
  return result.stdout
}

export const makeRequest = (
  set: FileDescriptorSet,
  fileToGenerate: ReadonlyArray<string>,
  parameter: string
): CodeGeneratorRequest =>
  create(CodeGeneratorRequestSchema, {
    fileToGenerate: [...fileToGenerate],
    parameter,
    protoFile: set.file
  })

const contents = (response: CodeGeneratorResponse): Record<string, string> =>
  Object.fromEntries(response.file.map((file) => [file.name, file.content]))

/** Runs protoc-gen-quorate in process, and returns its files by path or throws its error. */
export const runQuoratePlugin = (request: CodeGeneratorRequest): Record<string, string> => {
  const response = plugin.run(request)
  if (response.error !== "") throw new Error(response.error)
  return contents(response)
}

/** Runs a code generator as a separate process, and returns its response. */
export const runGenerator = (
  command: string,
  request: CodeGeneratorRequest
): CodeGeneratorResponse =>
  fromBinary(
    CodeGeneratorResponseSchema,
    run(command, [], toBinary(CodeGeneratorRequestSchema, request))
  )

export const runEsPlugin = (request: CodeGeneratorRequest): Record<string, string> =>
  contents(runGenerator("protoc-gen-es", request))
