//! Configuration of pod routing between nodes.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use ipnet::IpNet;
use kube_node_seam::{Error, Result};

use crate::network::family::IpFamily;

/// The method used to reach pods on other nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mode {
    /// Uses direct routes to nodes on the same L2 network, and VXLAN to all others.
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
}

impl Mode {
    const ALL: [(Self, &str); 4] =
        [(Self::Auto, "auto"), (Self::Direct, "direct"), (Self::Vxlan, "vxlan"), (Self::None, "none")];

    /// Returns whether this mode may use a VXLAN tunnel.
    pub(super) fn may_use_tunnel(self) -> bool {
        matches!(self, Self::Auto | Self::Vxlan)
    }
}

impl FromStr for Mode {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let named = Self::ALL.into_iter().find(|(_, name)| *name == text);
        named
            .map(|(mode, _)| mode)
            .ok_or_else(|| Error::Invalid(format!("expected auto, direct, vxlan or none, not {text:?}")))
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Self::ALL.into_iter().find(|(mode, _)| mode == self).map_or("", |(_, name)| name))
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
            audit: Duration::from_secs(10),
            retry: Duration::from_secs(1),
            host_netns: None,
        }
    }

    pub(super) fn tunnel_name(&self, family: IpFamily) -> String {
        match family {
            IpFamily::V4 => self.interface.clone(),
            // A 15-character interface name is truncated to fit the IPv6 suffix `6`, and must still differ
            // from the IPv4 interface's name.
            IpFamily::V6 if self.interface.get(14..) == Some("6") => format!("{:.14}v", self.interface),
            IpFamily::V6 => format!("{:.14}6", self.interface),
        }
    }

    /// Returns the IP families that pods may use, always including IPv4.
    pub(super) fn families(&self) -> impl Iterator<Item = IpFamily> + use<> {
        let has_ipv6 =
            self.cluster_cidrs.is_empty() || !IpFamily::V6.filter_cidrs(&self.cluster_cidrs).is_empty();
        IpFamily::BOTH.into_iter().take(if has_ipv6 { 2 } else { 1 })
    }

    /// Validates the configuration.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] naming the invalid field.
    pub fn validate(&self) -> Result<()> {
        let invalid = |text: String| Err(Error::Invalid(text));
        let letter = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
        if !(1..=15).contains(&self.interface.len()) || !self.interface.bytes().all(letter) {
            return invalid(format!("interface: {:?} is not a valid interface name", self.interface));
        }
        if self.vni >= 1 << 24 {
            return invalid(format!("vni: {} is not below 16777216", self.vni));
        }
        if self.port == 0 || self.audit.is_zero() || self.retry.is_zero() {
            return invalid("port, audit and retry must be more than zero".to_owned());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mesh_mode_round_trips_through_string() {
        for (mode, name) in Mode::ALL {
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
    }
}
