use std::sync::Arc;

use kube_node::seam::Runtime;
use kube_node::testing::{RuntimeHarness, image_suite, runtime_suite};

use super::containerd::{Containerd, import};

const BUSYBOX_IMAGE: &str = "docker.io/library/busybox:latest";

#[tokio::test]
async fn as_root_containerd_passes_runtime_conformance_suite() {
    let Some(containerd) = Containerd::start().await else { return };
    import(containerd.dir.path(), &containerd.busybox, BUSYBOX_IMAGE);
    let runtime = Arc::new(containerd.runtime.clone());
    let logs = containerd.dir.path().join("logs");
    let mut harness = RuntimeHarness::with_shell(runtime, BUSYBOX_IMAGE, &["/bin/busybox", "sh"], logs);
    // Debian's containerd streams with protocol v4, which cannot close stdin.
    harness.ends_input = false;
    runtime_suite(&harness).await;
    image_suite(&*containerd.runtime.images(), BUSYBOX_IMAGE).await;
}
