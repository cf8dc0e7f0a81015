version: v2
inputs:
  - directory: examples/oracle/proto
plugins:
  - local: protoc-gen-es
    out: examples/oracle/gen
    opt: [target=ts, import_extension=ts, erasable_syntax=true, "map_imports=quorate/v1/:quorate/gen"]
  - local: protoc-gen-quorate
    out: examples/oracle/gen
    opt: [target=ts, import_extension=ts]
