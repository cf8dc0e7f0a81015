# npm run tool -- generate-grpc. The services of gRPC's own that every node serves. Their .proto
# files come with packages of the gRPC project.
version: v2
inputs:
  - directory: node_modules/grpc-health-check/proto
  - directory: node_modules/@grpc/reflection/build/proto/grpc
    paths: [node_modules/@grpc/reflection/build/proto/grpc/reflection/v1]
plugins:
  - local: protoc-gen-es
    out: gen/grpc
    opt: [target=ts, import_extension=ts, erasable_syntax=true]
