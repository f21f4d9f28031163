//! Follows `docs/workloads/nodes.md`.

use serde_json::Value;

use super::fixtures::{boot_node, build_image};
use crate::guide::Guide;
use crate::node::{FOREGROUND, Node};

const LIMITED_POD: &str = "apiVersion: v1
kind: Pod
metadata: {name: web}
spec: {containers: [{name: web, image: localhost/demo, resources: {limits: {memory: 64Mi}}}]}";

/// Prints the container's limit under either version of cgroups.
const MEMORY_LIMIT: &str = "kubectl exec web -- cat /sys/fs/cgroup/memory.max ||
    kubectl exec web -- cat /sys/fs/cgroup/memory/memory.limit_in_bytes";

#[test]
#[ignore = "takes minutes: .ci/long workloads"]
fn kubelet_is_configured_and_inspected() {
    let Some(node) = boot_node(&["podman", "busybox"]) else { return };
    let guide = Guide::open("workloads/nodes.md");

    node.start_cluster(guide.commands("Kubelet settings", 1));
    assert_eq!(node.run("kubectl get node one -o 'jsonpath={.status.capacity.pods}'"), "200");

    resize(&node, &guide);

    let summary: Value = serde_json::from_str(&node.run(guide.commands("The kubelet API", 1))).unwrap();
    assert_eq!(summary["node"]["nodeName"], "one");
    assert_eq!(summary["pods"][0]["podRef"]["name"], "web");

    node.apply(guide.listing("GPUs", "yaml"));
    node.await_output("kubectl describe pod gpu", "Insufficient nvidia.com/gpu");

    guide.skip("The CRI socket", 1, "neither Debian nor conda-forge has crictl");
    guide.skip("Huge pages", 1, "it changes the host's kernel; .ci/scenarios/guest-resources has its own");
    drop(node);

    serve_another_kubelet(&guide);
}

fn resize(node: &Node, guide: &Guide) {
    node.apply(LIMITED_POD);
    node.await_output(MEMORY_LIMIT, &(64 << 20).to_string());

    node.run(&format!("POD=web\n{}", guide.commands("CPUs and memory", 1)));
    node.await_output(MEMORY_LIMIT, &(96 << 20).to_string());
    assert_eq!(node.run("kubectl get pod web -o 'jsonpath={..restartCount}'"), "0");
}

/// The other kubelet is that of a cluster with another data directory.
fn serve_another_kubelet(guide: &Guide) {
    let node = boot_node(&[]).unwrap();
    build_image(&node);
    node.run("install -d /var/lib/runtime/images; podman save app:dev >/var/lib/runtime/images/app.tar");

    node.spawn("runtime", guide.commands("The runtime under another kubelet", 1));
    node.await_log("runtime", "cri.sock");
    node.start_cluster("cluster --runtime cri=/var/lib/runtime/cri.sock");

    node.run_pod("app", "localhost/app:dev");
    node.assert_prints("kubectl get pod app -o wide", &[" 10.244.0."]);

    node.interrupt(FOREGROUND);
    node.interrupt("runtime");
    node.run("pgrep -x busybox");

    node.run(guide.commands("The runtime under another kubelet", 2));
    node.try_run("pgrep -x busybox").unwrap_err();
}
