# The values for Quorate's Helm chart. For PBFT, add --pbft to the command, and set replicas to 4.
command: [node, server.ts]
env: [{ name: HOST, value: 0.0.0.0 }]
ports: [{ name: http, port: 8001 }, { name: grpc, port: 9001 }]
