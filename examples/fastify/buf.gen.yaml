version: v2
inputs:
  - directory: examples/fastify/proto
plugins:
  - local: protoc-gen-es
    out: examples/fastify/gen
    opt:
      - target=ts
      - import_extension=ts
      - erasable_syntax=true
      - map_imports=quorate/v1/:quorate/gen
      - map_imports=buf/validate/:@bufbuild/protovalidate/gen
  - local: protoc-gen-quorate
    out: examples/fastify/gen
    opt: [target=ts, import_extension=ts]
