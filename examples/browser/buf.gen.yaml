version: v2
inputs:
  - directory: examples/browser/proto
plugins:
  - local: protoc-gen-es
    out: examples/browser/gen
    opt:
      - target=ts
      - import_extension=ts
      - erasable_syntax=true
      - map_imports=quorate/v1/:quorate/gen
      - map_imports=buf/validate/:@bufbuild/protovalidate/gen
  - local: protoc-gen-quorate
    out: examples/browser/gen
    opt: [target=ts, import_extension=ts]
