version: v2
clean: true # Deletes `gen` before generating it again.
inputs:
  - directory: proto
plugins:
  - local: protoc-gen-es
    out: gen
    opt: &options
      - target=ts
      # With these two options, Node.js runs the generated code directly, including its enums.
      - import_extension=ts
      - erasable_syntax=true
      # Import Quorate's own messages from its package instead of generating them.
      - map_imports=quorate/v1/:quorate/gen
  - local: protoc-gen-quorate
    out: gen
    opt: *options
