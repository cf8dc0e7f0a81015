/** Builds a protobuf type with every kind of field, without generating code. */
import { create, createFileRegistry, type DescMessage } from "@bufbuild/protobuf"
import {
  FileDescriptorProtoSchema,
  file_google_protobuf_struct,
  FieldDescriptorProto_Label as Label,
  FieldDescriptorProto_Type as Type
} from "@bufbuild/protobuf/wkt"

const NODE = { type: Type.MESSAGE, typeName: ".test.Node" }
const COLOR = { type: Type.ENUM, typeName: ".test.Color" }
const LIST = { label: Label.REPEATED }

const entry = (name: string, key: Type, value: object) => ({
  name,
  options: { mapEntry: true },
  field: [
    { name: "key", number: 1, type: key },
    { name: "value", number: 2, ...value }
  ]
})
const map = (name: string) => ({ ...LIST, type: Type.MESSAGE, typeName: `.test.Node.${name}` })

/** Returns the recursive message `test.Node`, without the named fields and enum values. */
export const makeNodeSchema = (...without: ReadonlyArray<string>): DescMessage => {
  const isKept = ({ name }: { readonly name: string }) => !without.includes(name)
  const field = [
    { name: "text", number: 1, type: Type.STRING },
    { name: "child", number: 2, ...NODE },
    { name: "children", number: 3, ...NODE, ...LIST },
    { name: "color", number: 4, ...COLOR },
    { name: "colors", number: 5, ...COLOR, ...LIST },
    { name: "nodes", number: 6, ...map("NodesEntry") },
    { name: "paints", number: 7, ...map("PaintsEntry") },
    { name: "left", number: 8, type: Type.DOUBLE, oneofIndex: 0 },
    { name: "right", number: 9, type: Type.FIXED32, oneofIndex: 0 },
    { name: "json", number: 10, type: Type.MESSAGE, typeName: ".google.protobuf.Struct" }
  ].filter(isKept)
  const value = [
    { name: "RED", number: 0 },
    { name: "BLUE", number: -1 }
  ].filter(isKept)
  const nestedType = [
    entry("NodesEntry", Type.STRING, NODE),
    entry("PaintsEntry", Type.INT32, COLOR)
  ]
  const file = create(FileDescriptorProtoSchema, {
    name: "test.proto",
    package: "test",
    syntax: "proto3",
    dependency: ["google/protobuf/struct.proto"],
    enumType: [{ name: "Color", value }],
    messageType: [{ name: "Node", field, nestedType, oneofDecl: [{ name: "side" }] }]
  })
  return createFileRegistry(file, () => file_google_protobuf_struct).getMessage("test.Node")!
}
