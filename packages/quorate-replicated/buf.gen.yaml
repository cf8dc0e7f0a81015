version: v2
inputs:
  - directory: packages/quorate-replicated/proto
plugins:
  - local: protoc-gen-es
    out: packages/quorate-replicated/src/gen
    opt: [target=ts, import_extension=ts, erasable_syntax=true, "map_imports=quorate/v1/:quorate/gen"]
  - local: protoc-gen-quorate
    out: packages/quorate-replicated/src/gen
    opt: [target=ts, import_extension=ts]
