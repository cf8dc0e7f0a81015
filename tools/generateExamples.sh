#!/bin/sh
# Part of `npm run generate`: generates the examples' code with the buf.gen.yaml that users get.
set -e
for proto in apps/*/proto examples/*/proto; do
  project=$(dirname "$proto")
  template=$project/buf.gen.yaml
  [ -f "$template" ] || template=packages/create-quorate/files/common/buf.gen.yaml
  buf generate "$proto" --template "$template" --output "$project"
done
