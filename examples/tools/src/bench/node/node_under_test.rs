//! Runs one kubelet with its runtime, under a dedicated control plane.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, ServiceAccount};
use kube::{Api, Client};
use kube_cluster::cli::client;
use rustix::process::Signal;
use serde_json::json;
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use super::machine::{BenchEnvironment, IP};
use super::usage::ResourceCounts;
use crate::scale::upstream;
use crate::server_process::ServerProcess;
use crate::{Failure, progress};

/// The timeout for deleting a round of pods.
pub(super) const TIMEOUT: Duration = Duration::from_secs(300);
pub(super) const NODE: &str = "measured";
const KUBECONFIG: &str = "data/admin.kubeconfig";

#[derive(Clone, Copy)]
pub(super) enum KubeletImplementation<'a> {
    Ours,
    /// Upstream's kubelet, with the directory that contains its binary.
    Upstream(&'a Path),
    /// Upstream's kubelet under upstream's control plane, with the directory that contains their binaries.
    UpstreamCluster(&'a Path),
}

pub(super) struct NodeUnderTest {
    pub(super) side: &'static str,
    /// Whether PVCs bind to pre-provisioned PVs.
    pub(super) uses_preprovisioned_pvs: bool,
    pub(super) client: Client,
    /// The kubelet's root directory.
    pub(super) root: PathBuf,
    pub(super) cgroups: Vec<PathBuf>,
    /// The node's resource counts before its first pod.
    pub(super) baseline: ResourceCounts,
    /// The process that contains the API server.
    pub(super) control_plane: ServerProcess,
    /// etcd, the controller manager and the scheduler, if they are processes of their own.
    pub(super) other_components: Vec<ServerProcess>,
    node_processes: Vec<ServerProcess>,
}

impl NodeUnderTest {
    pub(super) async fn start(
        kind: KubeletImplementation<'_>,
        machine: &BenchEnvironment,
    ) -> Result<Self, Failure> {
        let is_upstream = !matches!(kind, KubeletImplementation::Ours);
        let side = if is_upstream { "stock" } else { "ours" };
        progress::step(format!("{side}: starting the node"));

        let dir = machine.dir.join(side);
        fs::create_dir_all(dir.join("kubelet/images"))?;
        let (control_plane, other_components) = match kind {
            KubeletImplementation::UpstreamCluster(bin_dir) => upstream_control_plane(bin_dir, &dir).await?,
            _ => (control_plane(&dir).await?, Vec::new()),
        };
        let client = client::from_kubeconfig(&dir.join(KUBECONFIG)).await?;
        let accounts = Api::<ServiceAccount>::default_namespaced(client.clone());
        wait_for_start("the ServiceAccount", async || accounts.get("default").await.ok()).await?;

        let node = match kind {
            KubeletImplementation::Ours => {
                fs::copy(machine.dir.join("images.tar"), dir.join("kubelet/images/images.tar"))?;
                vec![kubelet(&std::env::current_exe()?.with_file_name("kubelet"), &dir, machine, None)?]
            }
            KubeletImplementation::Upstream(bin_dir) | KubeletImplementation::UpstreamCluster(bin_dir) => {
                start_upstream_node(bin_dir, &dir, machine).await?
            }
        };
        wait_until_schedulable(&client).await?;

        let root = dir.join("kubelet");
        let cgroups = machine.cgroups()?;
        let this = Self {
            side,
            uses_preprovisioned_pvs: is_upstream,
            client,
            root,
            cgroups,
            baseline: ResourceCounts::default(),
            control_plane,
            other_components,
            node_processes: node,
        };
        Ok(Self { baseline: ResourceCounts::collect(&this).await?, ..this })
    }

    pub(super) fn kubeconfig(&self) -> PathBuf {
        self.root.with_file_name(KUBECONFIG)
    }

    pub(super) async fn stop(self) -> Result<(), Failure> {
        progress::step(format!("{}: stopping the node", self.side));
        for child in self.node_processes {
            child.stop(Signal::TERM).await?;
        }
        // Upstream's API server would wait a minute for the watches of the other components.
        drop(self.other_components);
        self.control_plane.stop(Signal::KILL).await
    }
}

/// Starts upstream's kubelet and containerd in `dir`, with the credentials of the control plane there.
pub(crate) async fn start_upstream_node(
    bin_dir: &Path,
    dir: &Path,
    machine: &BenchEnvironment,
) -> Result<Vec<ServerProcess>, Failure> {
    let (runtime, socket) = containerd(dir, machine).await?;
    Ok(vec![kubelet(&bin_dir.join("kubelet"), dir, machine, Some(&socket))?, runtime])
}

pub(crate) async fn wait_until_schedulable(client: &Client) -> Result<(), Failure> {
    let nodes = Api::<Node>::all(client.clone());
    wait_for_start("the node", async || nodes.get(NODE).await.ok().filter(is_schedulable)).await.map(drop)
}

fn is_schedulable(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
        && node.spec.as_ref().is_some_and(|spec| spec.taints.as_ref().is_none_or(Vec::is_empty))
}

/// Starts `cluster` as the control plane. Its own node is simulated and gets none of the pods.
async fn control_plane(dir: &Path) -> Result<ServerProcess, Failure> {
    let data = dir.join("data");
    let mut command = Command::new(std::env::current_exe()?.with_file_name("cluster"));
    command.args(["--runtime", "fake", "--no-demo", "--kubelet-port", "10260", "--pod-network", "none"]);
    let child = ServerProcess::spawn(command.arg("--data-dir").arg(&data).as_std_mut())?;
    child.wait_for_output("Ctrl-C").await?;
    Ok(child)
}

/// Starts upstream's control plane, and returns the API server and the other components.
pub(crate) async fn upstream_control_plane(
    bin_dir: &Path,
    dir: &Path,
) -> Result<(ServerProcess, Vec<ServerProcess>), Failure> {
    let mut commands = upstream::commands(bin_dir, dir, |program| std::process::Command::new(program))?;
    let [etcd, api_server, clients @ ..] = &mut commands[..] else {
        return Err("no API server to start".into());
    };
    let etcd = ServerProcess::spawn(etcd)?;
    let api_server = ServerProcess::spawn(api_server)?;

    // The controller manager exits if the API server takes long to start.
    let client = client::from_kubeconfig(&dir.join(KUBECONFIG)).await?;
    let readyz = http::Request::get("/readyz").body(Vec::new())?;
    wait_for_start("kube-apiserver", async || client.request_text(readyz.clone()).await.ok()).await?;

    let others = clients.iter_mut().map(ServerProcess::spawn).chain([Ok(etcd)]);
    Ok((api_server, others.collect::<Result<_, _>>()?))
}

/// Starts a kubelet. Both implementations get the same config: the defaults, except for what this host requires.
fn kubelet(
    program: &Path,
    dir: &Path,
    machine: &BenchEnvironment,
    socket: Option<&Path>,
) -> Result<ServerProcess, Failure> {
    // Reuses the certificate of the control plane's simulated node, which has the same IP address.
    let pki = dir.join("data/pki");
    let config = json!({
        "tlsCertFile": pki.join("kubelet.crt"), "tlsPrivateKeyFile": pki.join("kubelet.key"),
        "authentication": {"x509": {"clientCAFile": pki.join("ca.crt")}},
        "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
        "cgroupRoot": machine.cgroup, "cgroupDriver": "cgroupfs", "failCgroupV1": false, "failSwapOn": false,
        "maxPods": 250, "resolvConf": "/dev/null", "podLogsDir": dir.join("logs"),
        "evictionHard": {"memory.available": "100Mi"}, "imageGCHighThresholdPercent": 100,
    });
    fs::write(dir.join("kubelet.json"), config.to_string())?;
    let mut command = Command::new(program);
    command.args(["--hostname-override", NODE, "--node-ip", IP]);
    command.arg("--config").arg(dir.join("kubelet.json")).arg("--root-dir").arg(dir.join("kubelet"));
    command.arg("--kubeconfig").arg(dir.join(KUBECONFIG));
    command.arg(match socket {
        Some(socket) => format!("--container-runtime-endpoint=unix://{}", socket.display()),
        None => format!("--local-volumes={}", dir.join("volumes").display()),
    });
    ServerProcess::spawn(command.as_std_mut())
}

/// Starts containerd with runc, overlayfs and the `ptp` and `host-local` CNI plugins, and imports the images.
async fn containerd(dir: &Path, machine: &BenchEnvironment) -> Result<(ServerProcess, PathBuf), Failure> {
    let plugins = ["/opt/cni/bin", "/usr/lib/cni"]
        .into_iter()
        .find(|candidate| Path::new(candidate).join("ptp").exists());
    let plugins = plugins.ok_or("no CNI plugins are installed")?;
    let at = dir.display();
    let socket = dir.join("containerd.sock");
    let config = format!(
        r#"version = 2
        root = "{at}/containerd"
        grpc.address = "{at}/containerd.sock"
        plugins."io.containerd.internal.v1.opt".path = "{at}/opt"
        [plugins."io.containerd.grpc.v1.cri"]
        sandbox_image = "localhost/pause:1"
        restrict_oom_score_adj = true
        cni = {{ bin_dir = "{plugins}", conf_dir = "{at}/cni", conf_template = "{at}/pods.conflist" }}"#
    );
    let ipam = json!({"type": "host-local", "ranges": [[{"subnet": "{{.PodCIDR}}"}]], "routes": [{"dst": "0.0.0.0/0"}]});
    let network = json!({"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": ipam}]});
    fs::write(dir.join("pods.conflist"), network.to_string())?;
    fs::write(dir.join("containerd.toml"), config)?;

    let mut command = Command::new("containerd");
    let child = ServerProcess::spawn(command.arg("--config").arg(dir.join("containerd.toml")).as_std_mut())?;

    let mut import = Command::new("ctr");
    import
        .arg("--address")
        .arg(&socket)
        .args(["--namespace", "k8s.io", "images", "import"])
        .arg(machine.dir.join("images.tar"));
    wait_for_start("containerd", async || {
        import.output().await.ok().filter(|output| output.status.success())
    })
    .await?;
    Ok((child, socket))
}

async fn wait_for_start<T>(what: &str, mut poll: impl AsyncFnMut() -> Option<T>) -> Result<T, Failure> {
    let deadline = Instant::now() + Duration::from_secs(60);
    while Instant::now() < deadline {
        if let Some(found) = poll().await {
            return Ok(found);
        }
        sleep(Duration::from_millis(100)).await;
    }
    Err(format!("{what} is not ready after a minute").into())
}
