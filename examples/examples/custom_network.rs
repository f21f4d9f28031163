//! A custom pod network that implements `NetworkPlugin`, tested with that trait's contract suite.
//!
//! The network is for jobs that must stay offline: a pod gets an IP on its loopback interface and no other
//! link. `kubectl exec` and `port-forward` still work. To run pods on it, pass it to `EmbeddedConfig::new`.
//!
//! ```sh
//! cargo run --example custom_network   # as root, with iproute2
//! ```

#![expect(clippy::print_stdout, reason = "it reports to its user")]

use std::collections::BTreeMap;
use std::process::Stdio;
use std::sync::Arc;

use async_trait::async_trait;
use ipnet::IpNet;
use kube_node::seam::{NetworkPlugin, NetworkReady, NetworkStatus, PodNetwork, SandboxId};
use kube_node::testing::{NetworkHarness, network_checks};
use kube_node::{Error, Result};
use tokio::io::AsyncReadExt;
use tokio::process::{Child, Command};
use tokio::sync::Mutex;

/// A network plugin whose pod IPs are not routable, so it is harmless that a restart loses its allocations.
#[derive(Default)]
struct OfflineNetwork {
    pod_cidr: Mutex<Option<IpNet>>,
    addresses: Mutex<BTreeMap<SandboxId, IpNet>>,
}

/// Returns the first address of the pod CIDR that no sandbox has.
fn free_address(pod_cidr: Option<IpNet>, allocated: &BTreeMap<SandboxId, IpNet>) -> Option<IpNet> {
    pod_cidr?.hosts().map(IpNet::from).find(|address| !allocated.values().any(|used| used == address))
}

/// Runs `ip address VERB ADDRESS dev lo` in the pod's network namespace.
async fn ip_address(pod: &PodNetwork, verb: &str, address: IpNet) -> Result<()> {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net={}", pod.netns.display())).args([
        "ip",
        "address",
        verb,
        &address.to_string(),
        "dev",
        "lo",
    ]);

    let output = command.output().await.map_err(Error::io("run nsenter"))?;
    if !output.status.success() {
        return Err(Error::Failed(String::from_utf8_lossy(&output.stderr).into()));
    }
    Ok(())
}

#[async_trait]
impl NetworkPlugin for OfflineNetwork {
    async fn configure(&self, pod_cidrs: &[IpNet]) -> Result<()> {
        *self.pod_cidr.lock().await = pod_cidrs.first().copied();
        Ok(())
    }

    async fn add(&self, pod: &PodNetwork) -> Result<NetworkStatus> {
        let pod_cidr = *self.pod_cidr.lock().await;
        let mut addresses = self.addresses.lock().await;

        // A repeated call must return the same address.
        let address = match addresses.get(&pod.sandbox) {
            Some(address) => *address,
            None => {
                free_address(pod_cidr, &addresses).ok_or_else(|| Error::Failed("no free address".into()))?
            }
        };
        ip_address(pod, "replace", address).await?;
        addresses.insert(pod.sandbox.clone(), address);
        Ok(NetworkStatus { ips: vec![address], ..NetworkStatus::default() })
    }

    async fn remove(&self, pod: &PodNetwork) -> Result<()> {
        match self.addresses.lock().await.remove(&pod.sandbox) {
            Some(address) if pod.netns.exists() => ip_address(pod, "delete", address).await,
            _ => Ok(()),
        }
    }

    async fn check(&self, pod: &PodNetwork) -> Result<()> {
        let has_address = self.addresses.lock().await.contains_key(&pod.sandbox);
        has_address.ok_or_else(|| Error::Failed("the sandbox has no address".into()))
    }

    async fn ready(&self) -> Result<NetworkReady> {
        Ok(match *self.pod_cidr.lock().await {
            Some(_) => NetworkReady { ready: true, ..NetworkReady::default() },
            None => NetworkReady {
                ready: false,
                reason: "NoPodCIDR".into(),
                message: "the node has no pod CIDR yet".into(),
            },
        })
    }
}

/// Starts a process in a new network namespace, and returns it with the namespace's path.
async fn new_netns() -> Result<(Child, String), Box<dyn std::error::Error>> {
    let mut command = Command::new("unshare");
    command.args(["--net", "sh", "-c", "echo; exec cat"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().map_err(Error::io("run unshare"))?;

    // The shell prints a line once it is in the namespace. Without the privilege, `unshare` exits before that.
    let stdout = child.stdout.as_mut().expect("the output is piped");
    if stdout.read(&mut [0]).await? == 0 {
        return Err("network namespaces need root".into());
    }

    let pid = child.id().expect("the child has not been waited for");
    Ok((child, format!("/proc/{pid}/ns/net")))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Each namespace lasts only as long as its process.
    let (_first, one) = new_netns().await?;
    let (_second, two) = new_netns().await?;

    network_checks().run(&NetworkHarness::new(Arc::new(OfflineNetwork::default()), [one, two])).await;
    println!("the offline network passes the contract suite");
    Ok(())
}
