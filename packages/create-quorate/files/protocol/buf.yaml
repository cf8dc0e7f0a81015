version: v2
modules:
  - path: proto
  - path: node_modules/quorate/proto
lint:
  use: [STANDARD]
  ignore:
    # The protos of quorate have rules of their own.
    - node_modules/quorate/proto
  except:
    # Phases share messages, and what a phase returns nobody reads.
    - RPC_REQUEST_RESPONSE_UNIQUE
    - RPC_REQUEST_STANDARD_NAME
    - RPC_RESPONSE_STANDARD_NAME
    - SERVICE_SUFFIX
