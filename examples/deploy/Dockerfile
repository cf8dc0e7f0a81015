# In a clone of the repository: docker build --tag quorate-kv --file examples/deploy/Dockerfile .
FROM node:24-slim AS build
WORKDIR /quorate
COPY . .
RUN npm ci && npm run prepack

FROM node:24-slim
# The program is bundled with its dependencies.
COPY --from=build /quorate/dist/bin /opt/quorate-kv
# Kubernetes only knows that a number is not root. 1000 is the user `node`.
USER 1000
# Node gets SIGTERM itself, so the node hands over before it stops.
# Without the option Node takes 100 MiB more for young objects under load, and is no faster.
ENTRYPOINT ["node", "--max-semi-space-size=16", "/opt/quorate-kv/quorate-kv.cjs"]
