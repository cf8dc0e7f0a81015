/** protoc-gen-quorate: generates typed services from the options of quorate/v1/options.proto. */
import { create, createFileRegistry, type DescFile } from "@bufbuild/protobuf"
import {
  type CodeGeneratorRequest,
  CodeGeneratorResponseSchema,
  FileDescriptorSetSchema
} from "@bufbuild/protobuf/wkt"
import {
  createEcmaScriptPlugin,
  type GeneratedFile,
  type Plugin,
  type Schema
} from "@bufbuild/protoplugin"
import { boundsResponses, Diagnostics, hasQuorateOptions, readService } from "./options.ts"
import { printDts, printJs, printMessages, printTs, type Service } from "./print.ts"

const VERSION = "0.9.0"

/** An error in the user's input, which is reported in the response instead of as a crash. */
class InvalidProtoError extends Error {}

const readServices = (
  schema: Schema
): ReadonlyMap<Schema["files"][number], ReadonlyArray<Service>> => {
  if (schema.options.jsImportStyle !== "module") {
    throw new InvalidProtoError(
      "unsupported js_import_style: Quorate generates only ES modules; remove the option"
    )
  }
  const problems = new Diagnostics()
  const files = new Map(
    schema.files.map((file) => [
      file,
      file.services
        .filter(hasQuorateOptions)
        .map((desc): Service => ({ desc, methods: readService(desc, problems) }))
    ])
  )
  if (problems.lines.length > 0) throw new InvalidProtoError(problems.lines.join("\n"))
  return files
}

const providesGorums = ({ proto, dependencies }: DescFile): boolean =>
  proto.package === "gorums" || proto.publicDependency.some((i) => providesGorums(dependencies[i]!))

/** Explains why a requested file may not produce what its author expects. */
const findWarning = (file: DescFile): string | undefined => {
  if (file.dependencies.some(providesGorums))
    return "Gorums options are ignored; replace them with option (quorate.v1.call)"
  // A project's ordinary files do not import the options, and need no warning.
  const importsOptions = file.dependencies.some(({ name }) => name === "quorate/v1/options")
  const usesOptions = file.services.some((it) => hasQuorateOptions(it) || boundsResponses(it))
  if (importsOptions && file.services.length > 0 && !usesOptions)
    return "generates nothing, because no method sets option (quorate.v1.call)"
  return undefined
}

/** A response has no field for warnings, but buf and protoc show a plugin's standard error. */
const warnAbout = ({ protoFile, fileToGenerate }: CodeGeneratorRequest): void => {
  const registry = createFileRegistry(create(FileDescriptorSetSchema, { file: protoFile }))
  for (const name of fileToGenerate) {
    const warning = findWarning(registry.getFile(name)!)
    // biome-ignore lint/suspicious/noConsole: the playground runs the plugin in a browser
    if (warning !== undefined) console.warn(`protoc-gen-quorate: ${name}: ${warning}`)
  }
}

const EXTENSIONS = { none: "", js: ".js", ts: ".ts" } as const

const makeEmitter =
  (suffix: string, print: (f: GeneratedFile, service: Service) => void) =>
  (schema: Schema): void => {
    for (const [file, services] of readServices(schema)) {
      if (services.length === 0) continue
      const f = schema.generateFile(`${file.name}_quorate${suffix}`)
      printMessages(f, file, EXTENSIONS[schema.options.importExtension])
      for (const service of services) print(f, service)
    }
  }

/** Options of protoc-gen-es that affect only messages. Users give both plugins the same options. */
const IGNORED_OPTIONS = ["erasable_syntax", "json_types", "valid_types"]

const generator = createEcmaScriptPlugin({
  name: "protoc-gen-quorate",
  version: `v${VERSION}`,
  parseOptions: (options) => {
    // protoplugin passes only the options that it does not handle itself.
    const unknown = options.find(({ key }) => !IGNORED_OPTIONS.includes(key))
    if (unknown !== undefined) throw new Error(`unknown option "${unknown.key}"`)
    return {}
  },
  generateTs: makeEmitter(".ts", printTs),
  generateJs: makeEmitter(".js", printJs),
  generateDts: makeEmitter(".d.ts", printDts)
})

export const plugin: Plugin = {
  ...generator,
  run: (request) => {
    try {
      const response = generator.run(request)
      warnAbout(request)
      return response
    } catch (error) {
      if (!(error instanceof InvalidProtoError)) throw error
      return create(CodeGeneratorResponseSchema, { error: error.message })
    }
  }
}
