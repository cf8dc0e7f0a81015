# Pushing a tag such as v0.9.0 publishes that version's packages and website.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  gate:
    uses: ./.github/workflows/ci.yml
  pack:
    needs: gate
    runs-on: ubuntu-latest
    container:
      image: node:26-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: test "$GITHUB_REF_NAME" = "v$(node -p 'require("./package.json").version')"
      - run: apt-get -qq update && apt-get -qq install -y iproute2
      # npm accepts provenance only if package.json names the repository that built the package.
      - run: >-
          npm pkg set --workspaces --include-workspace-root
          "repository.url=git+$GITHUB_SERVER_URL/$GITHUB_REPOSITORY.git"
      - run: npm run tool -- release
      - run: npm run tool -- site --base "/${GITHUB_REPOSITORY#*/}/"
      - uses: actions/upload-artifact@v4
        with:
          name: archives
          path: tmp/release
      - uses: actions/upload-pages-artifact@v4
        with:
          path: docs/site/dist
  # Only this job has permission to publish, and it runs no code from the repository.
  publish:
    needs: pack
    runs-on: ubuntu-latest
    environment: npm
    permissions:
      id-token: write
    steps:
      - uses: actions/setup-node@v5
        with:
          node-version: 26
          registry-url: https://registry.npmjs.org
      - uses: actions/download-artifact@v5
        with:
          name: archives
      - run: for it in ./quorate-* ./protoc-gen-* ./create-*; do npm publish "$it" --provenance --access public; done
        env:
          NODE_AUTH_TOKEN: ${{ secrets.NPM_TOKEN }}
  site:
    needs: publish
    runs-on: ubuntu-latest
    environment: github-pages
    permissions:
      pages: write
      id-token: write
    steps:
      - uses: actions/deploy-pages@v4
