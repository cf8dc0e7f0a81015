# Generates the gen directory from the schemas of the Connect conformance suite. After you upgrade
# the suite in go.mod, run this command in this directory:
#   npx buf generate "$(go list -m -f '{{.Dir}}' connectrpc.com/conformance)/proto"
version: v2
plugins:
  - local: protoc-gen-es
    out: gen
    opt: [target=ts, import_extension=ts, erasable_syntax=true]
    # A Quorate service cannot have client streams or bidirectional streams.
    types:
      - connectrpc.conformance.v1.ConformanceService.Unary
      - connectrpc.conformance.v1.ConformanceService.IdempotentUnary
      - connectrpc.conformance.v1.ConformanceService.ServerStream
      - connectrpc.conformance.v1.ServerCompatRequest
      - connectrpc.conformance.v1.ServerCompatResponse
