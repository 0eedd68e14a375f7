#!/usr/bin/env bash
# Runs a command in new cgroups and in namespaces of its own, for `sandbox.py`. The script starts
# itself again for each stage, since only a new program can enter a namespace.
#
#   enter.sh join CGROUP... -- COMMAND...
set -euo pipefail

# pass_controllers CGROUP: lets the children of a v2 cgroup limit CPU time and memory.
pass_controllers() {
  local name
  for name in cpu memory; do
    ! grep -qw $name "$1/cgroup.controllers" || echo +$name >"$1/cgroup.subtree_control"
  done
}

stage_join() {
  local file
  while [ "$1" != -- ]; do
    [ ! -e "${1%/*}/cgroup.controllers" ] || pass_controllers "${1%/*}"
    mkdir -p "$1"
    # A new cpuset of v1 has no CPU and no memory.
    for file in cpuset.cpus cpuset.mems; do
      [ ! -e "$1/tasks" ] || [ ! -e "$1/$file" ] || cat "${1%/*}/$file" >"$1/$file"
    done
    echo $$ >"$1/cgroup.procs"
    shift
  done
  exec unshare --cgroup --mount "$0" mount "${@:2}"
}

stage_mount() {
  local hierarchies line point kind options
  mapfile -t hierarchies < <(grep -E '^\S+ \S+ cgroup2? ' /proc/mounts)
  for line in "${hierarchies[@]}"; do
    read -r _ point kind options _ <<<"$line"
    # Mounted again, a hierarchy has the sandbox's cgroup as its root.
    umount --lazy "$point"
    mount -t "$kind" -o "$options" "$kind" "$point"
    if [ "$kind" = cgroup2 ]; then
      # Only a cgroup without processes can pass controllers on.
      mkdir "$point/init"
      echo $$ >"$point/init/cgroup.procs"
      pass_controllers "$point"
    fi
  done
  # Checks leave files here too.
  mount -t tmpfs tmpfs /dev/shm
  mount --mkdir -t tmpfs tmpfs /run/netns
  # If SIGTERM ended `unshare`, the command would be killed before it has cleaned up.
  exec env --ignore-signal=TERM unshare --pid --mount-proc --kill-child \
    env --default-signal "$0" init "$@"
}

# The first process of the namespace. When it exits, the kernel kills all others.
stage_init() {
  local status=0 is_stopping=false processes
  trap is_stopping=true TERM
  "$@" || status=$?
  # A script may still be cleaning up after its caller has ended.
  while $is_stopping && processes=(/proc/[0-9]*) && [ ${#processes[@]} != 1 ]; do sleep 0.05; done
  exit "$status"
}

"stage_$1" "${@:2}"
