# The values for Quorate's Helm chart.
command: [node, server.ts]
cli: [quorate-replicated]
env: [{ name: HOST, value: 0.0.0.0 }]
ports: [{ name: http, port: 8001 }]
