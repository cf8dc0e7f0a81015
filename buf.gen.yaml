# npm run generate. What quorate itself and the apps use; the example has a template of its own,
# which is the one to copy.
version: v2
inputs:
  - directory: proto
plugins:
  - local: protoc-gen-es
    out: gen
    opt: [target=ts, import_extension=ts, erasable_syntax=true]
  # The plugin reads the options, and must not depend on quorate: it has a copy.
  - local: protoc-gen-es
    out: packages/protoc-gen-quorate/src/gen
    opt: [target=ts, import_extension=ts, erasable_syntax=true]
    types: [quorate.v1.call, quorate.v1.forwards, quorate.v1.signed, quorate.v1.on_cancel]
  - local: protoc-gen-quorate
    out: gen
    opt: [target=ts, import_extension=ts]
