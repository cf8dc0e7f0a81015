FROM node:26-slim
WORKDIR /app
COPY . .
RUN npm install && npm run generate && npm prune --omit=dev && npm cache clean --force
ENV PATH=/app/node_modules/.bin:$PATH
# Kubernetes can verify runAsNonRoot only for a numeric user ID. 1000 is the `node` user.
USER 1000
