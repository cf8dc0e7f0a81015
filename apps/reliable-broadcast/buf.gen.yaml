version: v2
inputs:
  - directory: apps/reliable-broadcast/proto
plugins:
  - local: protoc-gen-es
    out: apps/reliable-broadcast/gen
    opt: [target=ts, import_extension=ts, erasable_syntax=true, "map_imports=quorate/v1/:quorate/gen"]
  - local: protoc-gen-quorate
    out: apps/reliable-broadcast/gen
    opt: [target=ts, import_extension=ts]
