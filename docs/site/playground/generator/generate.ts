/** The browser's equivalent of `buf generate`. It runs the same two plugins. */
import { create, type DescFile } from "@bufbuild/protobuf"
import {
  CodeGeneratorRequestSchema,
  file_google_protobuf_descriptor,
  file_google_protobuf_empty
} from "@bufbuild/protobuf/wkt"
import { protocGenEs } from "@bufbuild/protoc-gen-es/dist/cjs/src/protoc-gen-es-plugin.js"
import type { Plugin } from "@bufbuild/protoplugin"
import { file_quorate_v1_application } from "../../../../gen/quorate/v1/application_pb.ts"
import { file_quorate_v1_call } from "../../../../gen/quorate/v1/call_pb.ts"
import { file_quorate_v1_options } from "../../../../gen/quorate/v1/options_pb.ts"
import { file_quorate_v1_proof } from "../../../../gen/quorate/v1/proof_pb.ts"
import { plugin } from "../../../../packages/protoc-gen-quorate/src/plugin.ts"
import type { Files } from "../examples.ts"
import { parseProtoFile } from "./descriptor.ts"

/** In dependency order: each file comes after the files that it imports. */
const IMPORTABLE: ReadonlyArray<DescFile> = [
  file_google_protobuf_descriptor,
  file_google_protobuf_empty,
  file_quorate_v1_options,
  file_quorate_v1_call,
  file_quorate_v1_application,
  file_quorate_v1_proof
]

const OPTIONS = "target=ts,import_extension=ts,map_imports=quorate/v1/:quorate/gen"
const PLUGINS: ReadonlyArray<readonly [Pick<Plugin, "run">, string]> = [
  [protocGenEs as never, `${OPTIONS},erasable_syntax=true`],
  [plugin, OPTIONS]
]

/**
 * Returns the generated files for one .proto file.
 * @throws Error if the .proto file is invalid
 */
export const generate = (path: string, text: string): Files => {
  const descriptor = parseProtoFile(path.replace(/^proto\//, ""), text, IMPORTABLE)
  const protoFile = [...IMPORTABLE.map(({ proto }) => proto), descriptor]
  const files = PLUGINS.flatMap(([{ run }, parameter]) => {
    const request = { fileToGenerate: [descriptor.name], protoFile, parameter }
    const { error, file } = run(create(CodeGeneratorRequestSchema, request))
    if (error !== "") throw new Error(error)
    return file
  })
  return Object.fromEntries(files.map(({ name, content }) => [`gen/${name}`, content]))
}
