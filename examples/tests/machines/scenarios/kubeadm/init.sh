# shellcheck shell=bash
# Runs `kubeadm init` in the test's namespaces, with images made from local binaries.
set -euo pipefail

private_mounts() {
    local dir setting
    mkdir -p etc/upper etc/work var/lib var/log sysctl/vm sysctl/kernel/keys
    mount -t overlay -o "lowerdir=/etc,upperdir=$PWD/etc/upper,workdir=$PWD/etc/work" etc /etc
    rm -rf /etc/kubernetes /etc/cni /etc/resolv.conf
    touch /etc/resolv.conf

    for dir in var/lib var/log; do mount --bind $dir /$dir; done
    for dir in /run /usr/libexec; do mount -t tmpfs empty $dir; done
    # kube-proxy's volume would create it on the host.
    if [ ! -e /lib/modules ]; then
        mkdir -p lib/modules
        mount -t overlay -o "lowerdir=$PWD/lib:/lib/" lib /lib/
    fi

    # The kubelet would set these for the whole host.
    for setting in vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops,keys/root_maxkeys,keys/root_maxbytes}; do
        cat "/proc/sys/$setting" >"sysctl/$setting"
        mount --bind "sysctl/$setting" "/proc/sys/$setting"
    done
}

network() {
    hostname node
    ip link set lo up
    ip link add eth0 up type veth peer name lan
    ip link set lan up
    ip address add 192.0.2.2/24 dev eth0
    ip route add default via 192.0.2.1

    mkdir -p /etc/cni/net.d
    cat >/etc/cni/net.d/pods.conf <<JSON
{"cniVersion": "0.4.0", "name": "pods", "type": "ptp",
 "ipam": {"type": "host-local", "subnet": "10.244.0.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}
JSON
}

start_containerd() {
    cat >containerd.toml <<TOML
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "localhost/stock/busybox:v1.34.0"
  restrict_oom_score_adj = true
  disable_apparmor = true
[plugins."io.containerd.grpc.v1.cri".cni]
  bin_dir = "/usr/lib/cni"
  conf_dir = "/etc/cni/net.d"
TOML
    containerd --config containerd.toml >containerd.log 2>&1 &
    timeout 2m sh -c 'until ctr version; do sleep 0.2; done' >/dev/null
}

# import_image NAME PROGRAM...: adds the programs and their libraries to the directory NAME, and imports it under a tag for each.
import_image() {
    local tags program
    mkdir -p "$1/tmp" "$1/usr/local/bin"
    for program in "${@:2}"; do
        cp "$program" "$1/usr/local/bin"
        { ldd "$program" || true; } | sed -n 's|^[^/]*\(/[^ ]*\) (.*|\1|p' | xargs -r cp --parents -t "$1"
        tags+=", \"localhost/$1/${program##*/}:v1.34.0\""
    done
    tar -C "$1" -cf layer.tar .

    cat >config.json <<JSON
{"architecture": "$(dpkg --print-architecture)", "os": "linux", "config": {"Cmd": ["sleep", "1d"], "Env": ["PATH=/usr/local/bin:/bin"]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(openssl sha256 -r layer.tar | cut -c -64)"]}}
JSON
    echo "[{\"Config\": \"config.json\", \"RepoTags\": [${tags#,}], \"Layers\": [\"layer.tar\"]}]" >manifest.json
    tar -c config.json manifest.json layer.tar | ctr --namespace k8s.io images import -
    rm -r "$1" layer.tar
}

import_images() {
    local applet tools components=(kube-apiserver kube-controller-manager kube-scheduler kube-proxy)
    mkdir -p stock/bin
    for applet in sh sleep cat tee timeout wget httpd; do ln -s /usr/local/bin/busybox stock/bin/$applet; done
    cp -r --parents /usr/lib/*/xtables /usr/lib/*/libm.so.6 stock
    mapfile -t tools < <(command -v busybox etcd iptables iptables-save iptables-restore)

    import_image stock "${components[@]/#/$STOCK_BINARIES/}" "${tools[@]}"
    import_image ours "${components[@]/#/$OUR_BINARIES/}"
}

# In place of the systemd unit.
run_kubelet() {
    until [ -s /var/lib/kubelet/config.yaml ]; do sleep 1; done
    exec "$STOCK_BINARIES/kubelet" --config /var/lib/kubelet/config.yaml --kubeconfig /etc/kubernetes/kubelet.conf
}

init_cluster() {
    "$STOCK_BINARIES/kubeadm" init phase etcd local --config <(grep -v skipPhases kubeadm.yaml)
    # Debian's etcd is older than kubeadm's.
    sed -Ei '/--(feature-gates|watch-progress)/d; s#/(livez|readyz)#/health#' /etc/kubernetes/manifests/etcd.yaml

    run_kubelet >kubelet.log 2>&1 &
    "$STOCK_BINARIES/kubeadm" init --config kubeadm.yaml
    cp -r /etc/kubernetes/manifests .
}

exec >init.log 2>&1
private_mounts
network
start_containerd
import_images
init_cluster
