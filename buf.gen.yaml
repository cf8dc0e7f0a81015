# The template for `npm run generate`, which generates code for Quorate itself and for the apps. For
# your own project, follow docs/guides/code-generation.md instead.
version: v2
inputs:
  - directory: proto
plugins:
  - local: protoc-gen-es
    out: gen
    opt: [target=ts, import_extension=ts, erasable_syntax=true]
  # The plugin needs the method options but must not depend on quorate, so it has its own copy.
  - local: protoc-gen-es
    out: packages/protoc-gen-quorate/src/gen
    opt: [target=ts, import_extension=ts, erasable_syntax=true]
    types:
      - quorate.v1.call
      - quorate.v1.forwards
      - quorate.v1.signed
      - quorate.v1.on_cancel
      - quorate.v1.scheme
  - local: protoc-gen-quorate
    out: gen
    opt: [target=ts, import_extension=ts]
