version: v2
modules:
  - path: proto
  # `npm run generate` copies Quorate's .proto files here.
  - path: node_modules/.quorate-proto
lint:
  use: [STANDARD]
  ignore:
    # Quorate's own .proto files use different lint rules.
    - node_modules/.quorate-proto
  except:
    # Phases share message types, and a phase's return type is unused.
    - RPC_REQUEST_RESPONSE_UNIQUE
    - RPC_REQUEST_STANDARD_NAME
    - RPC_RESPONSE_STANDARD_NAME
    - SERVICE_SUFFIX
