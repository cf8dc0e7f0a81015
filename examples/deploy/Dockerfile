# Build from the repository root: docker build --tag quorate-kv --file examples/deploy/Dockerfile .
FROM node:24-slim AS build
WORKDIR /quorate
COPY . .
RUN npm ci && npm run prepack

FROM node:24-slim
# The program is bundled with its dependencies.
COPY --from=build /quorate/dist/bin /opt/quorate-kv
# Kubernetes can verify runAsNonRoot only for a numeric user ID. 1000 is the `node` user.
USER 1000
# The exec form delivers SIGTERM directly to Node.js, so a leader can transfer leadership before it
# exits.
ENTRYPOINT ["node", "/opt/quorate-kv/quorate-kv.cjs"]
