version: v2
inputs:
  - directory: examples/seats/proto
plugins:
  - local: protoc-gen-es
    out: examples/seats/gen
    opt: [target=ts, import_extension=ts, erasable_syntax=true]
