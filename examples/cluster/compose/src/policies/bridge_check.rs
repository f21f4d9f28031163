//! Refuses containers on a bridge whose traffic would bypass NetworkPolicies.

use std::fs;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use ipnet::IpNet;
use kube_node::seam::{
    ContainerConfig, ContainerId, NamespaceMode, Runtime, SandboxConfig, SandboxFilter, SandboxId,
};
use kube_node::{Error, Result};
use nix::ifaddrs::getifaddrs;
use nix::sys::socket::SockaddrStorage;

use crate::wrap::{RuntimeWrapper, async_trait};

/// A runtime whose pods get their network from a CNI plugin. Without `br_netfilter`, a bridge passes packets between
/// its pods without showing them to nftables.
#[expect(missing_debug_implementations, reason = "internal")]
pub struct BridgeCheck(pub Arc<dyn Runtime>);

#[async_trait]
impl RuntimeWrapper for BridgeCheck {
    fn inner(&self) -> &dyn Runtime {
        &*self.0
    }

    async fn create_container(
        &self,
        sandbox: &SandboxId,
        config: &ContainerConfig,
        pod: &SandboxConfig,
    ) -> Result<ContainerId> {
        if pod.linux.namespaces.network != NamespaceMode::Node {
            let filter = SandboxFilter { id: Some(sandbox.clone()), ..SandboxFilter::default() };
            for status in self.0.sandboxes(&filter).await? {
                for ip in status.ips {
                    check(ip)?;
                }
            }
        }
        self.0.create_container(sandbox, config, pod).await
    }
}

fn check(pod_ip: IpAddr) -> Result<()> {
    let addresses =
        getifaddrs().map_err(|error| Error::Failed(format!("cannot list the host's addresses: {error}")))?;

    for address in addresses {
        let (Some(ip), Some(mask)) = (ip_of(address.address), ip_of(address.netmask)) else { continue };
        if IpNet::with_netmask(ip, mask).is_ok_and(|subnet| subnet.contains(&pod_ip)) {
            check_interface(Path::new("/"), &address.interface_name, pod_ip)?;
        }
    }
    Ok(())
}

fn ip_of(address: Option<SockaddrStorage>) -> Option<IpAddr> {
    let address = address?;
    match address.as_sockaddr_in() {
        Some(v4) => Some(v4.ip().into()),
        None => Some(address.as_sockaddr_in6()?.ip().into()),
    }
}

fn check_interface(root: &Path, interface: &str, pod_ip: IpAddr) -> Result<()> {
    let bridge = root.join("sys/class/net").join(interface).join("bridge");
    if !bridge.exists() {
        return Ok(());
    }

    // The sysctl exists only with the module, and either it or the bridge's own option is enough.
    let tables = if pod_ip.is_ipv4() { "iptables" } else { "ip6tables" };
    let sysctl = root.join(format!("proc/sys/net/bridge/bridge-nf-call-{tables}"));
    if sysctl.exists() && (is_on(&sysctl) || is_on(&bridge.join(format!("nf_call_{tables}")))) {
        return Ok(());
    }

    Err(Error::Failed(format!(
        "traffic on the bridge {interface} would bypass Services and NetworkPolicies: on the node, run \
         `modprobe br_netfilter && sysctl net.bridge.bridge-nf-call-{tables}=1`"
    )))
}

fn is_on(setting: &Path) -> bool {
    fs::read_to_string(setting).is_ok_and(|value| value.trim() == "1")
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPTION: &str = "sys/class/net/cni0/bridge/nf_call_iptables";
    const SYSCTL: &str = "proc/sys/net/bridge/bridge-nf-call-iptables";

    #[test]
    fn bridge_must_pass_traffic_to_netfilter() {
        for (files, pod_ip, is_allowed) in [
            (&[][..], "10.244.0.2", true),
            (&[(OPTION, "0\n")], "10.244.0.2", false),
            (&[(OPTION, "1\n")], "10.244.0.2", false),
            (&[(OPTION, "0\n"), (SYSCTL, "0\n")], "10.244.0.2", false),
            (&[(OPTION, "1\n"), (SYSCTL, "0\n")], "10.244.0.2", true),
            (&[(OPTION, "0\n"), (SYSCTL, "1\n")], "10.244.0.2", true),
            (&[(OPTION, "0\n"), (SYSCTL, "1\n")], "fd00::2", false),
        ] {
            let root = tempfile::tempdir().unwrap();
            for (path, value) in files {
                let path = root.path().join(path);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, value).unwrap();
            }

            let result = check_interface(root.path(), "cni0", pod_ip.parse().unwrap());
            assert_eq!(result.is_ok(), is_allowed, "{files:?} {pod_ip}");
        }
    }
}
