#!/usr/bin/env bash
# Reproduces figures from docs/project/benchmarks.md. Run with --help for usage.
set -euo pipefail

if [[ "${1:-}" == --help || "${1:-}" == -h ]]; then
  cat <<'HELP'
Usage: bench/artifact.sh [FIGURES] [options]

Build the baseline systems at their pinned versions, measure the figures again, and write the
results to tmp/artifact/benchmarks.md. Requires Linux and Go. Figures that run on hosts also require
either --hosts FILE, or root, iproute2 and sshd.

Arguments:
  FIGURES  Comma-separated figures to measure (default: baselines)

Options:
  Options after FIGURES are passed on. To list them, run: npm run tool -- figures --help

Example:
  bench/artifact.sh regions --runs 3
HELP
  exit
fi

cd "$(dirname "$0")/.."

[ -d node_modules ] || npm ci --no-audit --no-fund

# Each go.mod pins a version, and go.sum pins its checksums.
peer() {
  (cd "bench/peers/$1" && go build -o /dev/null . && go list -m "$2")
}
peer etcd/server go.etcd.io/etcd/server/v3
peer etcd go.etcd.io/etcd/client/v3
peer gorums github.com/relab/gorums
peer nats github.com/nats-io/nats-server/v2

# These programs must be installed separately. A benchmark that requires a missing program reports
# the repository and the commit to install.
for program in swiftpaxos hotstuff; do
  command -v "$program" || echo "warning: $program not found in PATH; its benchmarks will fail"
done
echo "${BFT_SMART:-warning: BFT_SMART is not set; the BFT-SMaRt benchmarks will fail}"

npm run --silent tool -- figures --only "${1:-baselines}" --again --out tmp/artifact "${@:2}"
