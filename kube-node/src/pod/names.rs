//! The labels and annotations on sandboxes and containers. They use upstream's keys, so that `crictl` and
//! other tools understand them, and they are all that a restarted kubelet needs to adopt running pods.

pub(crate) const POD_NAME: &str = "io.kubernetes.pod.name";
pub(crate) const POD_NAMESPACE: &str = "io.kubernetes.pod.namespace";
pub(crate) const POD_UID: &str = "io.kubernetes.pod.uid";
pub(crate) const CONTAINER_NAME: &str = "io.kubernetes.container.name";
pub(crate) const CONTAINER_HASH: &str = "io.kubernetes.container.hash";
pub(crate) const RESTART_COUNT: &str = "io.kubernetes.container.restartCount";
pub(crate) const TERMINATION_MESSAGE_PATH: &str = "io.kubernetes.container.terminationMessagePath";
pub(crate) const TERMINATION_MESSAGE_POLICY: &str = "io.kubernetes.container.terminationMessagePolicy";
/// The annotation with the runtime handler that created a sandbox. Upstream has no such annotation, because
/// there only the runtime tracks the handler.
pub(crate) const RUNTIME_HANDLER: &str = "io.kubernetes.pod.runtimeHandler";
pub(crate) const GRACE_PERIOD: &str = "io.kubernetes.pod.terminationGracePeriod";
/// The sandbox annotation with the root directory of the kubelet that created the sandbox.
pub(crate) const KUBELET_ROOT_DIR: &str = "cluster.local/kubelet-root-dir";
/// The container annotation with the number of `RestartAllContainers` restarts that the pod had been through
/// when the container was created. Absent for zero.
pub(crate) const RESTART_ALL_ROUND: &str = "cluster.local/restart-all-containers-round";
/// The container annotation with a [`StopRecord`](super::stop_record::StopRecord) as JSON. Absent for the default.
pub(crate) const STOP_RECORD: &str = "cluster.local/stop-record";
/// The annotation of a container that is expected to exit, which tells a simulated runtime to end it. Absent
/// for other containers.
pub(crate) const CONTAINER_ROLE: &str = "cluster.local/container-role";
pub(crate) const ROLE_INIT: &str = "init";
/// The role of an init container whose image is also that of a regular container.
pub(crate) const ROLE_INIT_WITH_APP_IMAGE: &str = "init-with-app-image";
pub(crate) const ROLE_JOB: &str = "job";
