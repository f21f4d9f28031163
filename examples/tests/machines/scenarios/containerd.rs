//! The embedded store in static pods, with a containerd on each machine.

use test_support::{require_programs, require_root};

use crate::cluster::{BINARY, Backend, Cluster};
use crate::image::{PAUSE, sleeping_archive};
use crate::machine::Machine;
use crate::network::{CONTROL_PLANES, MACHINES, except};
use crate::shell::eventually;

/// The socket is not the default one, so the program has to pass it to `ctr`.
const RUNTIME: &str = "--runtime cri=/run/cri.sock";

const RUN_CONTAINERD: &str = r#"
mkdir -p cni/bin cni/conf /var/lib/cni
mount -t tmpfs cni /var/lib/cni
ln -sf /usr/lib/cni/loopback cni/bin
cat >containerd.toml <<TOML
version = 2
root = "$root"
[grpc]
  address = "$socket"
[plugins."io.containerd.internal.v1.opt"]
  path = "$PWD/opt"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "$pause"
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

    let backend =
        Backend { program: BINARY.into(), flags: RUNTIME.into(), prepare: sleeping_archive(), boot };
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

/// Starts a containerd that keeps its images in `root`, and runs sandboxes from [`PAUSE`].
pub(crate) fn start_containerd(machine: &Machine, root: &str, socket: &str) {
    machine.spawn("containerd", &format!("root={root} socket={socket} pause={PAUSE}{RUN_CONTAINERD}"));
}

fn boot(machine: &Machine) {
    start_containerd(machine, "$PWD/containerd", "/run/cri.sock");
    eventually(|| machine.run("ctr --address /run/cri.sock --namespace k8s.io images import ../image.tar"));
}
