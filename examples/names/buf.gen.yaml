version: v2
inputs:
  - directory: examples/names/proto
plugins:
  - local: protoc-gen-es
    out: examples/names/gen
    opt: [target=ts, import_extension=ts, erasable_syntax=true]
