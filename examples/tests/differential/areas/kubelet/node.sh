#!/usr/bin/env bash
# Runs a node in the current folder until its input ends. The caller provides the namespaces.
# Usage: node.sh containerd|embedded KUBELET [FLAG...]
set -euo pipefail
runtime=$1; shift

create_network() {
    hostname node
    ip link set lo up
    ip link add name eth0 type veth peer name peer0
    ip address add 192.0.2.10/24 dev eth0
    ip link set eth0 up
    ip link set peer0 up
    ip route add default dev eth0
}

# All nodes have the same paths.
mount_folders() {
    mkdir -p lib/{reports,host/dir,kubelet} log
    echo host >lib/host/file
    mount --bind lib /var/lib
    mount --bind log /var/log
    mount -t tmpfs run /run
    mount --make-rshared /
}

# A stock kubelet would change these settings for the whole machine, so it gets files that have its values.
hide_kernel_settings() {
    local setting file
    for setting in vm/{overcommit_memory=1,panic_on_oom=0} kernel/{panic=10,panic_on_oops=1} \
        kernel/keys/root_max{keys=1000000,bytes=25000000}; do
        file=$(mktemp -p /run)
        echo "${setting#*=}" >"$file"
        mount --bind "$file" "/proc/sys/${setting%=*}"
    done
}

# ctr waits for a missing socket, but fails on one that is bound and not yet listening.
start_containerd() {
    containerd --config containerd.toml >containerd.log 2>&1 &
    until ctr version &>/dev/null; do
        kill -0 $! || { tail -n 3 containerd.log >&2; exit 1; }
        sleep 0.2
    done

    ctr --connect-timeout 2m --namespace k8s.io images import images.tar >&2
}

create_network
mount_folders
hide_kernel_settings

# The caller opens its listeners in this network namespace, and then answers.
echo created
read -r

if [ "$runtime" = containerd ]; then start_containerd; else install -D -t /var/lib/kubelet/images images.tar; fi
"$@" >&2 &
cat <&0 &
wait -n
