# The configuration of a new project, which also imports protovalidate's messages from its package.
version: v2
clean: true
inputs:
  - directory: proto
plugins:
  - local: protoc-gen-es
    out: gen
    opt: &options
      - target=ts
      - import_extension=ts
      - erasable_syntax=true
      - map_imports=quorate/v1/:quorate/gen
      - map_imports=buf/validate/:@bufbuild/protovalidate/gen
  - local: protoc-gen-quorate
    out: gen
    opt: *options
