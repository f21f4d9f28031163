//! Labels and annotations on sandboxes and containers; they are upstream's, so that `crictl` and other tools understand them, and they are all that a kubelet needs to
//! adopt what an earlier one started.

pub(crate) const POD_NAME: &str = "io.kubernetes.pod.name";
pub(crate) const POD_NAMESPACE: &str = "io.kubernetes.pod.namespace";
pub(crate) const POD_UID: &str = "io.kubernetes.pod.uid";
pub(crate) const CONTAINER_NAME: &str = "io.kubernetes.container.name";
pub(crate) const CONTAINER_HASH: &str = "io.kubernetes.container.hash";
pub(crate) const RESTART_COUNT: &str = "io.kubernetes.container.restartCount";
pub(crate) const TERMINATION_MESSAGE_PATH: &str = "io.kubernetes.container.terminationMessagePath";
pub(crate) const TERMINATION_MESSAGE_POLICY: &str = "io.kubernetes.container.terminationMessagePolicy";
/// The handler that a sandbox was made by. Not upstream's: there the runtime keeps it to itself.
pub(crate) const RUNTIME_HANDLER: &str = "io.kubernetes.pod.runtimeHandler";
pub(crate) const GRACE_PERIOD: &str = "io.kubernetes.pod.terminationGracePeriod";
/// The annotation of a sandbox that names the root directory of the kubelet that made it.
pub(crate) const AGENT_ROOT: &str = "cluster.local/kubelet-root-dir";
/// The annotation of a container that says how often all containers of its pod had been restarted when it was made; absent for never.
pub(crate) const ROUND: &str = "cluster.local/restart-all-containers-round";
