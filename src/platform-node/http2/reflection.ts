/** Implements gRPC server reflection, which lets tools discover a node's services. */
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

type ReflectionResponse = NonNullable<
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
      for (const it of collectImports(file)) this.files.set(it.proto.name, it)
    this.types = createRegistry(...this.files.values())
  }

  async *serve(requests: AsyncIterable<ServerReflectionRequest>) {
    // Responses omit `original_request`, so that no caller can make the node hold its bytes.
    for await (const { messageRequest } of requests)
      yield { messageResponse: this.find(messageRequest) }
  }

  private find(request: ServerReflectionRequest["messageRequest"]): ReflectionResponse {
    switch (request.case) {
      case "listServices": {
        const service = this.services.map(({ typeName }) => ({ name: typeName }))
        return { case: "listServicesResponse", value: { service } }
      }
      case "fileByFilename":
        return makeFileResponse(this.files.get(request.value))
      case "fileContainingSymbol":
        return makeFileResponse(this.findFile(request.value))
      case "fileContainingExtension": {
        const { containingType, extensionNumber } = request.value
        const found = this.listExtensions(containingType).find(
          (it) => it.number === extensionNumber
        )
        return makeFileResponse(found?.file)
      }
      case "allExtensionNumbersOfType": {
        if (this.types.getMessage(request.value) === undefined) return NOT_FOUND
        const extensionNumber = this.listExtensions(request.value).map((it) => it.number)
        const value = { baseTypeName: request.value, extensionNumber }
        return { case: "allExtensionNumbersResponse", value }
      }
      case undefined:
        return makeErrorResponse(Code.InvalidArgument, "empty reflection request")
    }
  }

  /** Finds the file that declares a type, or a member of a type such as a method. */
  private findFile(symbol: string): DescFile | undefined {
    const parent = symbol.slice(0, Math.max(0, symbol.lastIndexOf(".")))
    return (this.types.get(symbol) ?? this.types.get(parent))?.file
  }
  private listExtensions(message: string): ReadonlyArray<DescExtension> {
    return [...this.types].filter(
      (type): type is DescExtension =>
        type.kind === "extension" && type.extendee.typeName === message
    )
  }
}

/** Returns the file and its transitive imports. */
export const collectImports = (
  file: DescFile,
  found = new Set<DescFile>()
): ReadonlySet<DescFile> => {
  if (found.has(file)) return found
  found.add(file)
  for (const imported of file.dependencies) collectImports(imported, found)
  return found
}

/** Encoding a descriptor takes milliseconds, and an unauthenticated client can ask repeatedly. */
const descriptorCache = new WeakMap<DescFile, Uint8Array>()
const encodeDescriptor = (file: DescFile): Uint8Array => {
  if (!descriptorCache.has(file))
    descriptorCache.set(file, toBinary(FileDescriptorProtoSchema, file.proto))
  return descriptorCache.get(file)!
}

const makeFileResponse = (file: DescFile | undefined): ReflectionResponse => {
  if (file === undefined) return NOT_FOUND
  const fileDescriptorProto = [...collectImports(file)].map(encodeDescriptor)
  return { case: "fileDescriptorResponse", value: { fileDescriptorProto } }
}

const makeErrorResponse = (errorCode: Code, errorMessage: string): ReflectionResponse => ({
  case: "errorResponse",
  value: { errorCode, errorMessage }
})
const NOT_FOUND = makeErrorResponse(Code.NotFound, "not found")
