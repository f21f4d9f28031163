//! A simulated node whose kubelet writes real files.

use std::{os::unix::net::UnixListener, path::Path, sync::Arc, time::Duration};

use kube_cluster::{Node, TestCluster};
use kube_node::{
    Config, PodFilesMode,
    runtime::fake::FakeRuntime,
    seam::{ContainerFilter, Runtime, SandboxFilter},
};
use tokio_util::sync::CancellationToken;

use crate::{MINUTE, workload};

pub(crate) struct SimulatedMachine {
    number: u8,
    dir: tempfile::TempDir,
    runtime: FakeRuntime,
    kubelet: CancellationToken,
    /// Occupies the device plugin socket, so that the kubelet serves no plugins. Scanning for plugins every
    /// 10 s would dominate the test's run time.
    _device_plugins: UnixListener,
}

impl SimulatedMachine {
    pub(crate) async fn boot(cluster: &TestCluster, number: u8) -> Self {
        let runtime = FakeRuntime::new(cluster.clock(), vec!["100.64.0.0/16".parse().unwrap()]);
        workload::script_images(&runtime);
        let dir = tempfile::tempdir().unwrap();
        let sockets = dir.path().join("kubelet/device-plugins");
        std::fs::create_dir_all(&sockets).unwrap();
        let _device_plugins = UnixListener::bind(sockets.join("kubelet.sock")).unwrap();
        let mut machine = Self { number, dir, runtime, kubelet: CancellationToken::new(), _device_plugins };
        machine.start_kubelet(cluster).await;
        machine
    }

    /// Simulates a power cut: stops the kubelet and all containers, and restarts the kubelet after
    /// `downtime`. Files and exited containers remain.
    pub(crate) async fn power_cycle(&mut self, cluster: &TestCluster, downtime: Duration) {
        self.kubelet.cancel();
        tokio::time::sleep(Duration::from_secs(1)).await;
        for sandbox in self.runtime.sandboxes(&SandboxFilter::default()).await.unwrap() {
            self.runtime.stop_sandbox(&sandbox.id).await.unwrap();
        }
        tokio::time::sleep(downtime).await;
        self.start_kubelet(cluster).await;
    }

    /// Removes an image in place of image garbage collection, which would depend on the real disk's usage.
    pub(crate) async fn remove_image(&self, image: &str) {
        self.runtime.images().remove(image).await.unwrap();
    }

    pub(crate) fn file_count(&self) -> usize {
        count_entries(self.dir.path())
    }

    /// Returns the number of containers plus sandboxes.
    pub(crate) async fn container_count(&self) -> usize {
        self.runtime.containers(&ContainerFilter::default()).await.unwrap().len()
            + self.runtime.sandboxes(&SandboxFilter::default()).await.unwrap().len()
    }

    async fn start_kubelet(&mut self, cluster: &TestCluster) {
        let node = Node::simulated(format!("node-{}", self.number), Arc::new(self.runtime.clone()));
        self.kubelet = cluster.add_node(node.configure(|config| self.configure(config))).await.unwrap();
    }

    fn configure(&self, config: &mut Config) {
        let path = |name| self.dir.path().join(name);
        config.files = PodFilesMode::Write;
        config.root_dir = path("kubelet");
        config.log_dir = path("pods");
        config.container_log_links = Some(path("containers"));
        config.node_ips = vec![[198, 18, 0, self.number].into()];
        config.image_gc_high_percent = 100;
        config.lease_renew = 10 * MINUTE;
        config.lease_duration = 25 * MINUTE;
        config.status_report = 60 * MINUTE;
        let period = 10 * MINUTE;
        config.status_check = period;
        config.relist = period;
        config.file_check = period;
        config.container_log_check = period;
        config.image_gc_check = period;
    }
}

fn count_entries(dir: &Path) -> usize {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let mut count = 0;
    for entry in entries {
        count += 1;
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            count += count_entries(&entry.path());
        }
    }
    count
}
