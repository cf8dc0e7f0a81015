# Build from the repository root: docker build --tag quorate:1 --file examples/deploy/Dockerfile .
FROM node:26-slim AS build
WORKDIR /quorate
COPY . .
RUN npm ci --ignore-scripts && npx rolldown --config tools/kubernetes/rolldown.config.ts

FROM node:26-slim
COPY --from=build /quorate/dist/image /opt/quorate
RUN for program in quorate quorate-kv pbft; do \
      chmod +x /opt/quorate/$program.cjs && ln -s /opt/quorate/$program.cjs /usr/local/bin/$program; \
    done
# Kubernetes can verify runAsNonRoot only for a numeric user ID. 1000 is the `node` user.
USER 1000
CMD ["quorate-kv", "serve"]
