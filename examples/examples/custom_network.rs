//! A pod network of one's own behind the `NetworkPlugin` seam, examined by the seam's contract suite.
//!
//! It is for jobs that must stay offline: a pod gets an address on its loopback interface and no link to anywhere. `kubectl exec` and
//! `port-forward` still reach it. To run pods on it, pass it to `EmbeddedConfig::new`.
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

/// Addresses lead nowhere, so it does no harm that a restart forgets them.
#[derive(Default)]
struct Offline {
    range: Mutex<Option<IpNet>>,
    addresses: Mutex<BTreeMap<SandboxId, IpNet>>,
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
    output
        .status
        .success()
        .then_some(())
        .ok_or_else(|| Error::Failed(String::from_utf8_lossy(&output.stderr).into()))
}

#[async_trait]
impl NetworkPlugin for Offline {
    async fn configure(&self, pod_cidrs: &[IpNet]) -> Result<()> {
        *self.range.lock().await = pod_cidrs.first().copied();
        Ok(())
    }

    async fn add(&self, pod: &PodNetwork) -> Result<NetworkStatus> {
        let (range, mut addresses) = (*self.range.lock().await, self.addresses.lock().await);
        let free = || {
            range?.hosts().map(IpNet::from).find(|address| !addresses.values().any(|used| used == address))
        };
        let address = addresses.get(&pod.sandbox).copied().or_else(free);
        let address = address.ok_or_else(|| Error::Failed("no free address".into()))?;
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
        has_address.then_some(()).ok_or_else(|| Error::Failed("the sandbox has no address".into()))
    }

    async fn ready(&self) -> Result<NetworkReady> {
        Ok(match *self.range.lock().await {
            Some(_) => NetworkReady { ready: true, ..NetworkReady::default() },
            None => NetworkReady {
                ready: false,
                reason: "NoPodCIDR".into(),
                message: "the node has no pod CIDR yet".into(),
            },
        })
    }
}

/// A process in a network namespace of its own, and that namespace's path. `None` without the privilege.
async fn namespace() -> Option<(Child, String)> {
    let mut command = Command::new("unshare");
    command.args(["--net", "sh", "-c", "echo; exec cat"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().ok()?;
    child.stdout.as_mut()?.read_u8().await.ok()?;
    let path = format!("/proc/{}/ns/net", child.id()?);
    Some((child, path))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), &'static str> {
    let ((_first, one), (_second, two)) =
        namespace().await.zip(namespace().await).ok_or("network namespaces need root")?;
    network_checks().run(&NetworkHarness::new(Arc::new(Offline::default()), [one, two])).await;
    println!("the offline network passes the contract suite");
    Ok(())
}

#[test]
fn it_passes_the_contract_suite() {
    if test_support::require_root() && test_support::require_programs(&["unshare"]) {
        main().unwrap();
    }
}
