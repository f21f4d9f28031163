//! Configuration of the built-in pod network.

use std::path::PathBuf;

use ipnet::IpNet;
use kube_node_seam::{Error, Result};

/// The datagram size that every IPv4 host must accept (RFC 791).
const MIN_MTU: u32 = 576;
/// The size of the largest IPv4 packet.
const MAX_MTU: u32 = 65_535;

/// The configuration of a [`RoutedNetwork`](super::RoutedNetwork).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkConfig {
    /// The directory for pod IP leases, created if missing. It must survive kubelet restarts, but need not
    /// survive a reboot.
    pub state_dir: PathBuf,
    /// The destinations that pods reach without masquerading, normally the cluster CIDR. Defaults to none,
    /// which exempts only the node's own pod CIDR.
    pub cluster_cidrs: Vec<IpNet>,
    /// The MTU, in bytes. Defaults to 1500.
    pub mtu: u32,
    /// The path of the network namespace to use as the host side, for tests. Defaults to this process's namespace.
    pub host_netns: Option<PathBuf>,
    /// The nftables table name. Its first 4 bytes also prefix the host-side veth names. Defaults to `kube-pods`.
    pub name: String,
}

impl NetworkConfig {
    /// Creates a default configuration that stores leases in `state_dir`.
    #[must_use]
    pub fn new(state_dir: PathBuf) -> Self {
        Self {
            state_dir,
            cluster_cidrs: Vec::new(),
            mtu: 1500,
            host_netns: None,
            name: "kube-pods".to_owned(),
        }
    }

    /// Validates the configuration.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] naming the invalid field.
    pub fn validate(&self) -> Result<()> {
        if !(MIN_MTU..=MAX_MTU).contains(&self.mtu) {
            return Err(Error::Invalid(format!("mtu: {} is not between {MIN_MTU} and {MAX_MTU}", self.mtu)));
        }
        if self.name.is_empty() || !self.name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        {
            return Err(Error::Invalid(format!(
                "name: {:?} is not made of letters, digits and dashes",
                self.name
            )));
        }
        Ok(())
    }
}
