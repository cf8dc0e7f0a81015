version: v2
inputs:
  - directory: examples/alea/proto
plugins:
  - local: protoc-gen-es
    out: examples/alea/gen
    opt: [target=ts, import_extension=ts, erasable_syntax=true, "map_imports=quorate/v1/:quorate/gen"]
  - local: protoc-gen-quorate
    out: examples/alea/gen
    opt: [target=ts, import_extension=ts, "map_imports=quorate/v1/:quorate/gen"]
