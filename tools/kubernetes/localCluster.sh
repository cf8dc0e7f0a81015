#!/usr/bin/env bash
# Runs Kubernetes with three kubelets on this machine, without Docker. It needs root.
#
#   localCluster.sh install         Fetches the programs from conda-forge and Debian
#   localCluster.sh up              Runs the cluster in the foreground, until the process is killed
#   localCluster.sh run COMMAND...  Runs a command, such as kubectl, in the cluster's network
#   localCluster.sh load ARCHIVE    Imports an image archive on every node
#   localCluster.sh base DIRECTORY  Writes the files of a stand-in for the image node:26-slim
#
# Everything runs in private network, mount and PID namespaces without a route out. The cluster
# changes no cgroups and no global kernel settings, so it enforces no resource limits. It has no
# kube-proxy, and does not enforce network policies.
set -euo pipefail
SELF=$(realpath "$0")
DIR=${CLUSTER_DIR:-$PWD/tmp/cluster}
TOOLS=${CLUSTER_TOOLS:-$HOME/.cache/quorate/kubernetes}
export CLUSTER_DIR=$DIR CLUSTER_TOOLS=$TOOLS KUBECONFIG=$DIR/kubeconfig KUBECACHEDIR=$DIR/cache
export PATH=$TOOLS/bin:$TOOLS/deb/usr/bin:$TOOLS/deb/usr/sbin:$PATH:/usr/sbin
API=10.28.0.254
NODES=3
VOLUMES_PER_NODE=24

install_tools() {
  [ ! -e "$TOOLS/installed" ] || return 0
  rm -rf "$TOOLS"
  micromamba create --yes --quiet --prefix "$TOOLS" --channel conda-forge \
    kubernetes-{server,node,client}=1.34 kubernetes-helm etcd coredns
  mkdir -p "$TOOLS/deb" && cd "$TOOLS/deb"
  # Installing these packages would start a system-wide containerd.
  apt-get -qq update
  apt-get -qq download containerd crun libyajl2 containernetworking-plugins busybox-static
  for it in *.deb; do dpkg -x "$it" . && rm "$it"; done
  touch "$TOOLS/installed"
}

# No registry is assumed to be reachable, so the base image is made of this machine's files.
make_base() {
  local root=$1 node npm
  node=$(node -p process.execPath)
  npm=$(dirname "$(dirname "$(realpath "$(command -v npm)")")")
  mkdir -p "$root"/{bin,usr/bin,usr/local/bin,usr/local/lib,etc,root,tmp} && chmod 1777 "$root/tmp"
  cp "$node" "$root/usr/local/bin/node"
  cp -rL "$npm" "$root/usr/local/lib/npm"
  for it in npm npx; do ln -s "../lib/npm/bin/$it-cli.js" "$root/usr/local/bin/$it"; done
  # Native packages need these libraries too.
  { ldd "$node"; ldconfig -p | grep -E 'lib(dl|m|rt|pthread|gcc_s)\.so'; } |
    grep -o '/[^ ]*' | xargs cp -L --parents -t "$root"
  # The loader needs its cache for a library outside of the standard directories.
  cp /etc/ld.so.cache "$root/etc"
  cp "$TOOLS/deb/bin/busybox" "$root/bin"
  for it in $("$root/bin/busybox" --list | grep -vx busybox); do ln -s busybox "$root/bin/$it"; done
  ln -s /bin/env "$root/usr/bin/env"
  printf 'root:x:0:0::/root:/bin/sh\nnode:x:1000:1000::/tmp:/bin/sh\n' >"$root/etc/passwd"
  # npm must reach the registry as it does on this machine.
  cp -L /etc/ssl/certs/ca-certificates.crt "$root/etc"
  printf 'registry=%s\ncafile=/etc/ca-certificates.crt\n' "$(npm config get registry)" >"$root/root/.npmrc"
}

load_image() {
  printf '%s\0' "$DIR"/node*/containerd.sock |
    xargs -0 -P "$NODES" -I{} ctr --address {} --namespace k8s.io images import "$1" >/dev/null
}

# Every pod needs this image. The archive has the format of `docker save`.
load_pause_image() {
  mkdir -p pause && cd pause
  tar -C "$TOOLS/deb/bin" -cf layer.tar busybox
  cat >config.json <<JSON
{"architecture":"$(dpkg --print-architecture)","os":"linux",
 "config":{"Entrypoint":["/busybox","sleep","inf"]},
 "rootfs":{"type":"layers","diff_ids":["sha256:$(sha256sum <layer.tar | cut -d' ' -f1)"]}}
JSON
  echo '[{"Config":"config.json","RepoTags":["local/pause:1"],"Layers":["layer.tar"]}]' >manifest.json
  tar -cf ../pause.tar . && cd ..
  load_image pause.tar
}

run_control_plane() {
  unset HTTP_PROXY HTTPS_PROXY http_proxy https_proxy
  mount -t tmpfs run /run
  # Nothing below may change this machine's cgroups or kernel settings. The kubelet insists on
  # certain values, so it sees private copies.
  for it in $(findmnt -rn -o TARGET -t cgroup,cgroup2); do mount -o remount,bind,ro "$it"; done
  # crun rejects the hybrid layout, so this mount namespace does not show the v2 hierarchy.
  ! mountpoint -q /sys/fs/cgroup/unified || umount /sys/fs/cgroup/unified
  ip link set lo up
  ip link add switch up type bridge
  ip address add $API/24 dev switch
  cd "$DIR"
  openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=kubernetes \
    -addext "subjectAltName=IP:$API" 2>/dev/null
  local token; token=$(openssl rand -hex 16)
  echo "$token,admin,admin,system:masters" >tokens.csv
  cat >kubeconfig <<YAML
{ apiVersion: v1, kind: Config, current-context: it,
  clusters: [{ name: it, cluster: { server: "https://$API:28443", certificate-authority: $DIR/cert.pem } }],
  users: [{ name: it, user: { token: "$token" } }],
  contexts: [{ name: it, context: { cluster: it, user: it } }] }
YAML
  etcd --data-dir etcd --unsafe-no-fsync --listen-client-urls http://127.0.0.1:28379 \
    --advertise-client-urls http://127.0.0.1:28379 --listen-peer-urls http://127.0.0.1:28380 &>etcd.log &
  kube-apiserver --etcd-servers http://127.0.0.1:28379 --bind-address $API --advertise-address $API \
    --secure-port 28443 --tls-cert-file cert.pem --tls-private-key-file key.pem \
    --token-auth-file tokens.csv --authorization-mode RBAC --service-cluster-ip-range 10.27.0.0/24 \
    --service-account-issuer https://kubernetes --service-account-key-file cert.pem \
    --service-account-signing-key-file key.pem --kubelet-preferred-address-types InternalIP &>apiserver.log &
  for i in $(seq "$NODES"); do
    ip netns add "node$i"
    ip link add "port$i" master switch up type veth peer name eth0 netns "node$i"
    ip -n "node$i" link set lo up
    ip -n "node$i" link set eth0 up
    ip -n "node$i" address add "10.28.0.$i/24" dev eth0
    ip route add "10.28.$i.0/24" via "10.28.0.$i"
    for j in $(seq "$NODES"); do
      [ "$i" = "$j" ] || ip -n "node$i" route add "10.28.$j.0/24" via "10.28.0.$j"
    done
    mkdir -p "node$i"
    nsenter --net="/run/netns/node$i" unshare --mount --uts "$SELF" node "$i" &>"node$i/log" &
  done
  until kubectl get --raw /readyz &>/dev/null; do sleep 1; done
  touch api-ready
  kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 \
    --root-ca-file cert.pem --service-account-private-key-file key.pem \
    --flex-volume-plugin-dir "$DIR/flex" --node-monitor-grace-period 5m \
    --kube-api-qps 100 &>controller.log &
  kube-scheduler --kubeconfig kubeconfig --leader-elect=false --secure-port 0 &>scheduler.log &
  start_dns &>dns.log &
  for i in $(seq "$NODES"); do until [ -S "node$i/containerd.sock" ]; do sleep 1; done; done
  load_pause_image
  make_volumes | kubectl apply -f - >/dev/null
  until [ "$(kubectl get nodes --no-headers 2>/dev/null | grep -cw Ready)" = "$NODES" ]; do sleep 1; done
  echo "cluster ready after $SECONDS s"
  wait
}

start_dns() {
  cat >Corefile <<CONF
cluster.local {
  bind $API
  kubernetes cluster.local {
    kubeconfig $KUBECONFIG
    ttl 30
  }
}
. {
  bind $API
  template ANY ANY {
    rcode NXDOMAIN
  }
}
CONF
  exec coredns -conf Corefile
}

# Local persistent volumes in the default storage class.
make_volumes() {
  cat <<YAML
{ apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: kubernetes.io/no-provisioner,
  volumeBindingMode: WaitForFirstConsumer,
  metadata: { name: local, annotations: { storageclass.kubernetes.io/is-default-class: "true" } } }
YAML
  for i in $(seq "$NODES"); do for j in $(seq "$VOLUMES_PER_NODE"); do
    mkdir -p "$DIR/node$i/volume$j"
    cat <<YAML
---
{ apiVersion: v1, kind: PersistentVolume, metadata: { name: node$i-$j },
  spec: { storageClassName: local, capacity: { storage: 10Gi }, accessModes: [ReadWriteOnce],
    local: { path: $DIR/node$i/volume$j },
    nodeAffinity: { required: { nodeSelectorTerms: [{ matchExpressions:
      [{ key: kubernetes.io/hostname, operator: In, values: [node$i] }] }] } } } }
YAML
  done; done
}

run_node() {
  local i=$1
  cd "$DIR/node$i"
  hostname "node$i"
  mkdir -p lib logs cni
  mount --bind lib /var/lib
  mount --bind logs /var/log
  mount -t tmpfs run /run
  mount -t sysfs -o ro sysfs "$(mkdir -p /run/sys && echo /run/sys)"
  mount --bind /run/sys/class/net /sys/class/net
  for it in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    echo "${it#*=}" >"/run/$(basename "${it%=*}")"
    [ ! -e "/proc/sys/${it%=*}" ] || mount --bind "/run/$(basename "${it%=*}")" "/proc/sys/${it%=*}"
  done
  mount --make-rshared /
  echo 1 >/proc/sys/net/ipv4/ip_forward
  cat >cni/10.conflist <<JSON
{"cniVersion":"0.4.0","name":"pods","plugins":[{"type":"bridge","bridge":"cni0","isGateway":true,
 "ipam":{"type":"host-local","subnet":"10.28.$i.0/24","routes":[{"dst":"10.28.0.0/16"}]}}]}
JSON
  printf '#!/bin/sh\nLD_LIBRARY_PATH=%s exec crun --cgroup-manager=disabled "$@"\n' \
    "$TOOLS/deb/usr/lib/$(uname -m)-linux-gnu" >runtime && chmod +x runtime
  cat >containerd.toml <<TOML
version = 2
root = "$PWD/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt"]
grpc.address = "$PWD/containerd.sock"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "local/pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
cni = { bin_dir = "$TOOLS/deb/usr/lib/cni", conf_dir = "$PWD/cni" }
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options = { BinaryName = "$PWD/runtime" }
TOML
  cat >kubelet.yaml <<YAML
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix://$PWD/containerd.sock
authentication: { anonymous: { enabled: true }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
clusterDomain: cluster.local
clusterDNS: [$API]
resolvConf: /dev/null
volumePluginDir: $PWD/plugins
cgroupsPerQOS: false
enforceNodeAllocatable: []
failCgroupV1: false
failSwapOn: false
protectKernelDefaults: true
oomScoreAdj: $(cat /proc/self/oom_score_adj)
makeIPTablesUtilChains: false
localStorageCapacityIsolation: false
imageGCHighThresholdPercent: 100
evictionHard: { memory.available: 0%, nodefs.available: 0%, imagefs.available: 0% }
YAML
  containerd -c containerd.toml &>containerd.log &
  until [ -e "$DIR/api-ready" ]; do sleep 1; done
  exec kubelet --config kubelet.yaml --kubeconfig "$KUBECONFIG" --node-ip "10.28.0.$i" \
    --housekeeping-interval 5m
}

case ${1:-} in
  install) install_tools ;;
  up)
    mkdir -p "$DIR" && echo $$ >"$DIR/pid"
    exec unshare --net --mount --pid --fork --kill-child --mount-proc "$SELF" control-plane
    ;;
  run) exec nsenter --target "$(cat "$DIR/pid")" --net "${@:2}" ;;
  load) load_image "$2" ;;
  base) make_base "$2" ;;
  control-plane) run_control_plane ;;
  node) run_node "$2" ;;
  *) sed -n '2,8s/^# \?//p' "$SELF" && exit 2 ;;
esac
