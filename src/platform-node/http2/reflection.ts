/** Answers gRPC server reflection, by which tools learn the services of a node. */
import {
  createRegistry,
  type DescExtension,
  type DescFile,
  type DescService,
  type MessageInitShape,
  type Registry,
  toBinary
} from "@bufbuild/protobuf"
import { FileDescriptorProtoSchema } from "@bufbuild/protobuf/wkt"
import { Code } from "@connectrpc/connect"
import type {
  ServerReflectionRequest,
  ServerReflectionResponseSchema
} from "../../../gen/grpc/reflection/v1/reflection_pb.ts"

type Answer = NonNullable<
  MessageInitShape<typeof ServerReflectionResponseSchema>["messageResponse"]
>

/** Describes services, and the files that they import. */
export class Reflection {
  private readonly services: ReadonlyArray<DescService>
  private readonly files = new Map<string, DescFile>()
  private readonly types: Registry

  constructor(services: ReadonlyArray<DescService>) {
    this.services = services
    for (const { file } of services)
      for (const it of withImports(file)) this.files.set(it.proto.name, it)
    this.types = createRegistry(...this.files.values())
  }

  async *answers(requests: AsyncIterable<ServerReflectionRequest>) {
    for await (const request of requests) {
      const messageResponse = this.find(request.messageRequest)
      yield { validHost: request.host, originalRequest: request, messageResponse }
    }
  }

  private find(asked: ServerReflectionRequest["messageRequest"]): Answer {
    switch (asked.case) {
      case "listServices": {
        const service = this.services.map(({ typeName }) => ({ name: typeName }))
        return { case: "listServicesResponse", value: { service } }
      }
      case "fileByFilename":
        return filesOf(this.files.get(asked.value), asked.value)
      case "fileContainingSymbol":
        return filesOf(this.fileOf(asked.value), asked.value)
      case "fileContainingExtension": {
        const { containingType, extensionNumber } = asked.value
        const found = this.extensions(containingType).find((it) => it.number === extensionNumber)
        return filesOf(found?.file, `extension ${extensionNumber} of ${containingType}`)
      }
      case "allExtensionNumbersOfType": {
        if (this.types.getMessage(asked.value) === undefined) return unknown(asked.value)
        const extensionNumber = this.extensions(asked.value).map((it) => it.number)
        const value = { baseTypeName: asked.value, extensionNumber }
        return { case: "allExtensionNumbersResponse", value }
      }
      case undefined:
        return failed(Code.InvalidArgument, "the request asks for nothing")
    }
  }

  /** The file of a type, or of a part of one, such as a method. */
  private fileOf(symbol: string): DescFile | undefined {
    const parent = symbol.slice(0, Math.max(0, symbol.lastIndexOf(".")))
    return (this.types.get(symbol) ?? this.types.get(parent))?.file
  }
  private extensions(message: string): ReadonlyArray<DescExtension> {
    return [...this.types].filter(
      (type): type is DescExtension =>
        type.kind === "extension" && type.extendee.typeName === message
    )
  }
}

/** The file, and all that it imports. */
const withImports = (file: DescFile, found = new Set<DescFile>()): ReadonlySet<DescFile> => {
  if (found.has(file)) return found
  found.add(file)
  for (const imported of file.dependencies) withImports(imported, found)
  return found
}

/** Encoding a descriptor takes milliseconds, and an unauthenticated client can ask repeatedly. */
const encoded = new WeakMap<DescFile, Uint8Array>()
const bytesOf = (file: DescFile): Uint8Array => {
  if (!encoded.has(file)) encoded.set(file, toBinary(FileDescriptorProtoSchema, file.proto))
  return encoded.get(file)!
}

const filesOf = (file: DescFile | undefined, asked: string): Answer => {
  if (file === undefined) return unknown(asked)
  const fileDescriptorProto = [...withImports(file)].map(bytesOf)
  return { case: "fileDescriptorResponse", value: { fileDescriptorProto } }
}

const unknown = (asked: string): Answer => failed(Code.NotFound, `${asked} is unknown here`)
const failed = (errorCode: Code, errorMessage: string): Answer => ({
  case: "errorResponse",
  value: { errorCode, errorMessage }
})
