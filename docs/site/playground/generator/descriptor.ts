/**
 * Converts a .proto file to the descriptor that a Protobuf compiler would pass to its plugins. No
 * such compiler runs in a browser, so protobufjs parses the source instead.
 */
import {
  create,
  type DescEnum,
  type DescFile,
  getExtension,
  type MessageInitShape,
  setExtension
} from "@bufbuild/protobuf"
import { nestedTypes } from "@bufbuild/protobuf/reflect"
import {
  type DescriptorProtoSchema,
  type FieldDescriptorProtoSchema,
  FieldOptionsSchema,
  type FileDescriptorProto,
  FileDescriptorProtoSchema,
  FieldDescriptorProto_Label as Label,
  type MethodOptions,
  MethodOptions_IdempotencyLevelSchema,
  MethodOptionsSchema,
  FieldDescriptorProto_Type as Type
} from "@bufbuild/protobuf/wkt"
import protobuf from "protobufjs"
import { counter, file_quorate_v1_options } from "../../../../gen/quorate/v1/options_pb.ts"

type Field = MessageInitShape<typeof FieldDescriptorProtoSchema>
type Message = MessageInitShape<typeof DescriptorProtoSchema>

/**
 * @param name the file's path relative to the `proto` directory
 * @param importable the files that it may import
 * @throws Error if the file is invalid, with the line number if it is known
 */
export const parseProtoFile = (
  name: string,
  text: string,
  importable: ReadonlyArray<DescFile>
): FileDescriptorProto => {
  const parsed = protobuf.parse(text, { keepCase: true, alternateCommentMode: true })
  if (!/^syntax\s*=\s*"proto3"/m.test(text)) throw new Error('expected syntax = "proto3"; (line 1)')
  const lineOf = (pattern: string): number =>
    text.split("\n").findIndex((line) => new RegExp(`^[^/]*${pattern}`).test(line))
  const reject = (problem: string, sourceText: string): never => {
    throw new Error(`${problem} (line ${lineOf(sourceText.replace(/\W/g, "\\$&")) + 1})`)
  }
  const importableNames = importable.map(({ proto }) => proto.name).join(", ")
  const imported = (parsed.imports ?? []).map(
    (path) =>
      importable.find(({ proto }) => proto.name === path) ??
      reject(`unsupported import "${path}": expected one of ${importableNames}`, path)
  )
  const importedTypes = imported.flatMap((file) => [...nestedTypes(file)])

  const typeOf = (type: string, user: protobuf.ReflectionObject): Field => {
    const scalar = Type[type.toUpperCase() as keyof typeof Type]
    if (type in protobuf.types.basic) return { type: scalar }
    const localType = user.parent!.lookup(type, [protobuf.Type, protobuf.Enum])
    if (localType !== null)
      return {
        type: localType instanceof protobuf.Enum ? Type.ENUM : Type.MESSAGE,
        typeName: localType.fullName
      }
    const { kind, typeName } =
      importedTypes.find((it) => it.typeName === type.replace(/^\./, "")) ??
      reject(`unknown type ${type}: declare it or import its file`, type)
    return { type: kind === "enum" ? Type.ENUM : Type.MESSAGE, typeName: `.${typeName}` }
  }

  const messageOf = (message: protobuf.Type): Message => {
    const entries: Array<Message> = []
    const fieldOf = (field: protobuf.Field): Field => {
      const { name, id: number, partOf, repeated } = field
      const named = { name, number, jsonName: name.replace(/_(.)/g, (_, c) => c.toUpperCase()) }
      if (field instanceof protobuf.MapField) {
        // Descriptors represent a map as a repeated entry message with a key and a value.
        const entry = `${named.jsonName.replace(/^./, (c) => c.toUpperCase())}Entry`
        const key = { name: "key", number: 1, ...typeOf(field.keyType, field) }
        const value = { name: "value", number: 2, ...typeOf(field.type, field) }
        entries.push({ name: entry, field: [key, value], options: { mapEntry: true } } as Message)
        const typeName = `${message.fullName}.${entry}`
        return { ...named, label: Label.REPEATED, type: Type.MESSAGE, typeName }
      }
      return {
        ...named,
        ...typeOf(field.type, field),
        label: repeated ? Label.REPEATED : Label.OPTIONAL,
        ...(partOf && { oneofIndex: message.oneofsArray.indexOf(partOf) }),
        ...(field.options?.["proto3_optional"] && { proto3Optional: true }),
        ...(field.options?.[`(${counter.typeName})`] === true && { options: makeCounterOptions() })
      }
    }
    const field = message.fieldsArray.map(fieldOf)
    return {
      name: message.name,
      field,
      oneofDecl: message.oneofsArray.map(({ name }) => ({ name })),
      nestedType: [...entries, ...listNested(message, protobuf.Type).map(messageOf)],
      enumType: listNested(message, protobuf.Enum).map(toEnumDescriptor)
    }
  }

  const optionsOf = ({ parsedOptions }: protobuf.Method): MethodOptions => {
    const options = create(MethodOptionsSchema)
    const entries = [parsedOptions ?? []].flat().flatMap(Object.entries)
    const toNumber = ({ values }: DescEnum, key: string, given: unknown): number =>
      values.find(({ name }) => name === given)?.number ??
      reject(`invalid value ${given} for option ${key}`, `= ${given}`)
    const known = entries.flatMap(([key, given]) => {
      if (key === "idempotency_level") {
        options.idempotencyLevel = toNumber(MethodOptions_IdempotencyLevelSchema, key, given)
        return []
      }
      const option =
        file_quorate_v1_options.extensions.find(({ typeName }) => key === `(${typeName})`) ??
        reject(`unknown option ${key}`, key)
      return { key, given, option }
    })
    for (const { key, given, option } of known.sort((a, b) => a.option.number - b.option.number)) {
      const value = option.enum === undefined ? given : toNumber(option.enum, key, given)
      const before = getExtension(options, option)
      setExtension(options, option, Array.isArray(before) ? [...before, value] : value)
    }
    return options
  }

  const scope = parsed.package === undefined ? parsed.root : parsed.root.define(parsed.package)
  const services = listNested(scope, protobuf.Service)
  return create(FileDescriptorProtoSchema, {
    name,
    package: parsed.package ?? "",
    syntax: "proto3",
    dependency: imported.map(({ proto }) => proto.name),
    messageType: listNested(scope, protobuf.Type).map(messageOf),
    enumType: listNested(scope, protobuf.Enum).map(toEnumDescriptor),
    service: services.map(({ name, methodsArray }) => ({
      name,
      method: methodsArray.map((method) => ({
        name: method.name,
        inputType: typeOf(method.requestType, method).typeName!,
        outputType: typeOf(method.responseType, method).typeName!,
        ...(method.requestStream && { clientStreaming: true }),
        ...(method.responseStream && { serverStreaming: true }),
        ...(method.parsedOptions && { options: optionsOf(method) })
      }))
    })),
    // These locations let the plugin report the line number of an invalid method.
    sourceCodeInfo: {
      location: services.flatMap(({ methodsArray }, i) =>
        methodsArray.map(({ name }, j) => ({
          path: [6, i, 2, j],
          span: [lineOf(`rpc ${name}\\b`)]
        }))
      )
    }
  })
}

const makeCounterOptions = () => {
  const options = create(FieldOptionsSchema)
  setExtension(options, counter, true)
  return options
}

const listNested = <T>(scope: protobuf.NamespaceBase, kind: new (...args: never) => T): Array<T> =>
  scope.nestedArray.filter((it) => it instanceof kind) as Array<T>

const toEnumDescriptor = ({ name, values }: protobuf.Enum) => ({
  name,
  value: Object.entries(values).map(([name, number]) => ({ name, number }))
})
