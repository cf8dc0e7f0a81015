#!/usr/bin/env bash
# Runs Slurm on this machine, with one network namespace for each node. It needs root, and Debian's
# packages slurmctld, slurmd, slurm-client and munge.
#
#   localCluster.sh up NODES           Runs the cluster in the foreground, until the process is killed
#   localCluster.sh run PID COMMAND... Runs a command on the head node of the cluster with this PID
#
# Everything runs in private namespaces without a route out, and changes no cgroups.
set -euo pipefail
SELF=$(realpath "$0")
export SLURM_CONF=/run/slurm.conf PATH=$PATH:/usr/sbin
NETWORK=10.29.0
READY_SECONDS_MAX=300

write_configuration() {
  {
    echo "127.0.0.1 localhost"
    echo "$NETWORK.254 head"
    for i in $(seq "$1"); do echo "$NETWORK.$i node$i"; done
  } >/run/hosts
  mount --bind /run/hosts /etc/hosts
  cat >$SLURM_CONF <<CONF
ClusterName=local
SlurmctldHost=head
SlurmUser=root
StateSaveLocation=/run/state
SlurmdSpoolDir=/run/spool-%n
SlurmdPidFile=/run/slurmd-%n.pid
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
MpiDefault=none
MessageTimeout=60
ReturnToService=2
NodeName=node[1-$1] CPUs=1
PartitionName=all Nodes=ALL Default=YES State=UP
CONF
}

start_node() {
  local name=node$1
  ip netns add "$name"
  ip link add "port$1" master switch up type veth peer name eth0 netns "$name"
  ip -n "$name" link set lo up
  ip -n "$name" link set eth0 up
  ip -n "$name" address add "$NETWORK.$1/24" dev eth0
  nsenter --net="/run/netns/$name" unshare --uts sh -c "hostname $name && exec slurmd -D" \
    &>"/run/$name.log" &
}

run_head() {
  mount -t tmpfs -o mode=755 run /run
  for it in $(findmnt -rn -o TARGET -t cgroup,cgroup2); do mount -o remount,bind,ro "$it"; done
  hostname head
  ip link set lo up
  ip link add switch up type bridge
  ip address add $NETWORK.254/24 dev switch
  write_configuration "$1"
  mkdir /run/munge /run/state
  (umask 077 && head -c 128 /dev/urandom >/run/munge/key)
  munged --force --key-file /run/munge/key --log-file /run/munge/log --seed-file /run/munge/seed
  slurmctld -D &>/run/head.log &
  for i in $(seq "$1"); do start_node "$i"; done
  until [ "$(sinfo --noheader --states idle --format %D 2>/dev/null)" = "$1" ]; do
    [ $SECONDS -lt $READY_SECONDS_MAX ] || { tail -n 5 /run/*.log >&2 && exit 1; }
    sleep 0.5
  done
  echo "cluster ready after $SECONDS s"
  wait
}

case ${1:-} in
  up) exec unshare --net --mount --uts --pid --fork --kill-child --mount-proc "$SELF" head "$2" ;;
  run) exec nsenter --target "$2" --net --mount --uts --wd="$PWD" "${@:3}" ;;
  head) run_head "$2" ;;
  *) sed -n '2,6s/^# \?//p' "$SELF" && exit 2 ;;
esac
