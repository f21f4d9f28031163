//! Configuration of pod routing between nodes.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use ipnet::IpNet;
use kube_node_seam::{Error, Result};

use crate::network::family::IpFamily;

/// The maximum length of an interface name: Linux's `IFNAMSIZ`, without the final NUL.
const MAX_NAME_BYTES: usize = 15;

/// The method used to reach pods on other nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mode {
    /// Uses direct routes to nodes on the same L2 network, and VXLAN to all others. Falls back to VXLAN where
    /// probes show that a direct route does not work.
    #[default]
    Auto,
    /// Uses direct routes only. Nodes behind a router are left to that router, which must have routes for the
    /// pod CIDRs.
    Direct,
    /// Always uses VXLAN, for networks that drop packets with unknown addresses.
    Vxlan,
    /// Disables routing between nodes, because another component provides it. Previously created routes are
    /// removed.
    None,
    /// Always uses the kernel's WireGuard, and drops pod traffic that it cannot encrypt. Needs
    /// [`MeshConfig::state_dir`] and [`Mesh::with_node_client`](super::Mesh::with_node_client).
    WireGuard,
}

impl FromStr for Mode {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        match text {
            "auto" => Ok(Self::Auto),
            "direct" => Ok(Self::Direct),
            "vxlan" => Ok(Self::Vxlan),
            "wireguard" => Ok(Self::WireGuard),
            "none" => Ok(Self::None),
            _ => {
                Err(Error::Invalid(format!("expected auto, direct, vxlan, wireguard or none, not {text:?}")))
            }
        }
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Auto => "auto",
            Self::Direct => "direct",
            Self::Vxlan => "vxlan",
            Self::WireGuard => "wireguard",
            Self::None => "none",
        })
    }
}

/// The configuration of a [`Mesh`](super::Mesh) or a [`Router`](super::Router).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MeshConfig {
    /// The name of the local Node.
    pub node_name: String,
    /// The method used to reach other nodes. Defaults to [`Mode::Auto`].
    pub mode: Mode,
    /// The allowed pod address ranges, normally the cluster CIDR. Pod CIDRs outside them are ignored.
    /// Defaults to none, which allows any.
    pub cluster_cidrs: Vec<IpNet>,
    /// Whether to masquerade traffic from local pods that leaves the cluster. Defaults to false, because
    /// [`RoutedNetwork`](crate::network::RoutedNetwork) does that itself.
    pub masquerade: bool,
    /// The VXLAN interface name, of at most 15 letters, digits, dots and dashes. The IPv6 interface has `6`
    /// appended. Defaults to `kube-vxlan`.
    pub interface: String,
    /// The VXLAN network identifier (VNI), which must match on all nodes. Defaults to 1.
    pub vni: u32,
    /// The VXLAN UDP port, which must match on all nodes. Defaults to 8472.
    pub port: u16,
    /// The WireGuard interface name, with the same rules as `interface`. Defaults to `kube-wg`.
    pub wireguard_interface: String,
    /// The WireGuard UDP port for IPv4, which must match on all nodes. IPv6 uses the next one. Defaults to 51871.
    pub wireguard_port: u16,
    /// The directory for the WireGuard private key, created if missing. Defaults to none.
    pub state_dir: Option<PathBuf>,
    /// Whether to probe the paths to other nodes, which takes the first and the last address of the pod CIDR. Turn it
    /// off if a CNI plugin may assign those to pods. [`Mode::WireGuard`] always probes. Defaults to true.
    pub probes: bool,
    /// The pause between two rounds of probes while no path changes. Defaults to 2 s.
    pub probe_interval: Duration,
    /// The time that a round of probes waits for answers. Defaults to 1 s.
    pub probe_timeout: Duration,
    /// The interval between resyncs with the kernel's state. Defaults to 10 s.
    pub audit: Duration,
    /// The delay before a failed sync is retried. Defaults to 1 s.
    pub retry: Duration,
    /// The path of the host's network namespace, for tests. Defaults to this process's namespace.
    pub host_netns: Option<PathBuf>,
}

impl MeshConfig {
    /// Creates the default configuration for the given node.
    #[must_use]
    pub fn new(node_name: impl Into<String>) -> Self {
        Self {
            node_name: node_name.into(),
            mode: Mode::Auto,
            cluster_cidrs: Vec::new(),
            masquerade: false,
            interface: "kube-vxlan".to_owned(),
            vni: 1,
            port: 8472,
            wireguard_interface: "kube-wg".to_owned(),
            wireguard_port: 51871,
            state_dir: None,
            probes: true,
            probe_interval: Duration::from_secs(2),
            probe_timeout: Duration::from_secs(1),
            audit: Duration::from_secs(10),
            retry: Duration::from_secs(1),
            host_netns: None,
        }
    }

    /// Returns whether this node probes its paths. WireGuard always does, because its probes need only the address
    /// that its interface has anyway.
    pub(super) fn is_probing(&self) -> bool {
        self.probes || self.mode == Mode::WireGuard
    }

    pub(super) fn vxlan_name(&self, family: IpFamily) -> String {
        interface_name(&self.interface, family)
    }

    pub(super) fn wireguard_name(&self, family: IpFamily) -> String {
        interface_name(&self.wireguard_interface, family)
    }

    /// Returns the UDP port of this mode's tunnel.
    pub(super) fn tunnel_port(&self, family: IpFamily) -> u16 {
        match self.mode {
            Mode::WireGuard if family == IpFamily::V6 => self.wireguard_port + 1,
            Mode::WireGuard => self.wireguard_port,
            _ => self.port,
        }
    }

    /// Returns the UDP ports that must be open between nodes for this mode's tunnels.
    #[must_use]
    pub fn tunnel_ports(&self) -> BTreeSet<u16> {
        if matches!(self.mode, Mode::Direct | Mode::None) {
            return BTreeSet::new();
        }
        self.families().map(|family| self.tunnel_port(family)).collect()
    }

    /// Returns the IP families that pods may use, always including IPv4.
    pub(super) fn families(&self) -> impl Iterator<Item = IpFamily> + use<> {
        let has_ipv6 =
            self.cluster_cidrs.is_empty() || !IpFamily::V6.filter_cidrs(&self.cluster_cidrs).is_empty();
        IpFamily::BOTH.into_iter().filter(move |family| *family == IpFamily::V4 || has_ipv6)
    }

    /// Validates the configuration.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] naming the invalid field.
    pub fn validate(&self) -> Result<()> {
        check_interface_name("interface", &self.interface)?;
        check_interface_name("wireguard_interface", &self.wireguard_interface)?;

        // IPv6 uses the next port.
        if !(1..u16::MAX).contains(&self.wireguard_port) {
            let port = self.wireguard_port;
            return Err(Error::Invalid(format!("wireguard_port: {port} is not between 1 and 65534")));
        }
        if self.mode == Mode::WireGuard && self.state_dir.is_none() {
            return Err(Error::Invalid("state_dir: WireGuard needs a directory for its key".to_owned()));
        }
        // The VXLAN header has 24 bits for the VNI (RFC 7348).
        if self.vni >= 1 << 24 {
            return Err(Error::Invalid(format!("vni: {} is not below 16777216", self.vni)));
        }
        if self.port == 0 || [self.audit, self.retry, self.probe_timeout].contains(&Duration::ZERO) {
            return Err(Error::Invalid(
                "port, audit, retry and probe_timeout must be more than zero".to_owned(),
            ));
        }
        Ok(())
    }
}

fn check_interface_name(field: &str, name: &str) -> Result<()> {
    let has_valid_characters =
        name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.'));
    if !(1..=MAX_NAME_BYTES).contains(&name.len()) || !has_valid_characters {
        return Err(Error::Invalid(format!("{field}: {name:?} is not a valid interface name")));
    }
    Ok(())
}

fn interface_name(name: &str, family: IpFamily) -> String {
    if family == IpFamily::V4 {
        return name.to_owned();
    }

    // A name of the maximum length loses its last character to the suffix, and must still differ from the IPv4
    // interface's name.
    let stem = &name[..name.floor_char_boundary(MAX_NAME_BYTES - 1)];
    let ipv6_name = format!("{stem}6");
    if ipv6_name == name { format!("{stem}v") } else { ipv6_name }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mesh_mode_round_trips_through_string() {
        for (mode, name) in [
            (Mode::Auto, "auto"),
            (Mode::Direct, "direct"),
            (Mode::Vxlan, "vxlan"),
            (Mode::WireGuard, "wireguard"),
            (Mode::None, "none"),
        ] {
            assert_eq!((name.parse::<Mode>().unwrap(), mode.to_string().as_str()), (mode, name));
        }
        assert!("VXLAN".parse::<Mode>().unwrap_err().to_string().contains("not \"VXLAN\""));
    }

    #[test]
    fn mesh_config_validation_names_invalid_field() {
        let check = |change: fn(&mut MeshConfig), field: &str| {
            let mut config = MeshConfig::new("n1");
            config.validate().unwrap();
            change(&mut config);
            assert!(config.validate().unwrap_err().to_string().contains(field), "{field}");
        };
        check(|config| config.interface = "a-name-that-is-too-long".to_owned(), "interface");
        check(|config| config.interface = "a/b".to_owned(), "interface");
        check(|config| config.vni = 1 << 24, "vni");
        check(|config| config.port = 0, "port");
        check(|config| config.wireguard_port = u16::MAX, "wireguard_port");
        check(|config| config.mode = Mode::WireGuard, "state_dir");
    }
}
