//! The embedded store in static pods, with a containerd on each machine.

use test_support::{require_programs, require_root};

use crate::cluster::{BINARY, Backend, Cluster};
use crate::machine::Machine;
use crate::network::{CONTROL_PLANES, MACHINES, except};
use crate::shell::eventually;

/// The socket is not the default one, so the program has to pass it to `ctr`.
const RUNTIME: &str = "--runtime cri=/run/cri.sock";

/// Builds one image that sleeps, for both sandboxes and containers.
const BUILD_IMAGE: &str = r#"
install -D "$(command -v busybox)" layer/bin/sleep
tar -C layer -cf layer.tar .
cat >config.json <<JSON
{"architecture": "$(dpkg --print-architecture)", "os": "linux", "config": {"Cmd": ["/bin/sleep", "1000000"]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum layer.tar | cut -c -64)"]}}
JSON
cat >manifest.json <<JSON
[{"Config": "config.json", "RepoTags": ["localhost/demo:latest", "localhost/pause:1"], "Layers": ["layer.tar"]}]
JSON
tar -cf image.tar config.json manifest.json layer.tar
"#;

const RUN_CONTAINERD: &str = r#"
mkdir -p cni/bin cni/conf /var/lib/cni
mount -t tmpfs cni /var/lib/cni
ln -sf /usr/lib/cni/loopback cni/bin
cat >containerd.toml <<TOML
version = 2
root = "$PWD/containerd"
[grpc]
  address = "/run/cri.sock"
[plugins."io.containerd.internal.v1.opt"]
  path = "$PWD/opt"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "localhost/pause:1"
  restrict_oom_score_adj = true
  disable_apparmor = true
[plugins."io.containerd.grpc.v1.cri".cni]
  bin_dir = "$PWD/cni/bin"
  conf_dir = "$PWD/cni/conf"
TOML
exec containerd --config containerd.toml
"#;

#[test]
#[ignore = "takes minutes: .ci/long ha-containerd"]
fn survives_loss_of_any_machine() {
    if !require_root() || !require_programs(&["kubectl", "curl", "containerd", "ctr", "runc", "busybox"]) {
        return;
    }

    let backend = Backend { program: BINARY.into(), flags: RUNTIME.into(), prepare: BUILD_IMAGE, boot };
    let mut cluster = Cluster::new(backend);
    cluster.init();
    for name in except(&MACHINES, "one") {
        cluster.join(name, RUNTIME);
    }

    for name in CONTROL_PLANES {
        let pod = format!("-n kube-system pod/etcd-{name}");
        eventually(|| cluster.kubectl(name, &format!("wait {pod} --for condition=Ready")));
        let container = cluster.get(name, &pod, ".status.containerStatuses[0].containerID");
        assert!(container.starts_with("containerd://"), "{container}");
        assert!(cluster.machine(name).dir.join("data/manifests/kube-apiserver.yaml").exists(), "{name}");
    }

    cluster.cut_power_of_each_machine();
    cluster.leave("one");
}

fn boot(machine: &Machine) {
    machine.spawn("containerd", RUN_CONTAINERD);
    eventually(|| machine.run("ctr --address /run/cri.sock --namespace k8s.io images import ../image.tar"));
}
