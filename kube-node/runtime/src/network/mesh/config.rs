//! Configuration of routing between nodes.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use ipnet::IpNet;
use kube_node_seam::{Error, Result};

use crate::network::family::Family;

/// How the pods of other machines are reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mode {
    /// Directly where the machines share a link, else through a tunnel.
    #[default]
    Auto,
    /// Directly; machines beyond a router are left to that router, which has to know the pod CIDRs.
    Direct,
    /// Through a tunnel, whatever is between: for networks that pass on no packets of addresses that they do not know.
    Vxlan,
    /// Not at all: somebody else does it. What was made here before is removed.
    None,
}

impl Mode {
    const ALL: [(Self, &str); 4] =
        [(Self::Auto, "auto"), (Self::Direct, "direct"), (Self::Vxlan, "vxlan"), (Self::None, "none")];

    /// Whether there may be a tunnel.
    pub(super) fn tunnels(self) -> bool {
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

/// Settings of a [`Mesh`](super::Mesh) or a [`Router`](super::Router).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MeshConfig {
    /// The name of this machine's Node.
    pub node_name: String,
    /// How other machines are reached. Default: [`Mode::Auto`].
    pub mode: Mode,
    /// Where pods may be, normally the cluster CIDR: what a node says of itself outside of it is not believed. Default: none,
    /// which means anywhere.
    pub cluster_cidrs: Vec<IpNet>,
    /// Whether what this machine's pods send out of the cluster gets the machine's address here. Default: false, as
    /// [`RoutedNetwork`](crate::network::RoutedNetwork) sees to that itself.
    pub masquerade: bool,
    /// The tunnel's interface on this machine, at most 15 letters, digits, dots and dashes; IPv6's has a `6` appended. Default: `kube-vxlan`.
    pub interface: String,
    /// The tunnel's number (VNI), the same on all machines. Default: 1.
    pub vni: u32,
    /// The UDP port between the machines, the same on all. Default: 8472.
    pub port: u16,
    /// Time between two looks whether everything still is as it ought to be. Default: 10 s.
    pub audit: Duration,
    /// Time after which a failed change is tried again. Default: 1 s.
    pub retry: Duration,
    /// The network namespace that is the machine's, as a path. Default: the one of this process. Tests set it.
    pub host_netns: Option<PathBuf>,
}

impl MeshConfig {
    /// The defaults for this machine.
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

    pub(super) fn tunnel_name(&self, family: Family) -> String {
        match family {
            Family::V4 => self.interface.clone(),
            // At full length the last character makes room, and the names still have to differ.
            Family::V6 if self.interface.get(14..) == Some("6") => format!("{:.14}v", self.interface),
            Family::V6 => format!("{:.14}6", self.interface),
        }
    }

    /// The IP families in which there may be pods, and IPv4 in any case.
    pub(super) fn families(&self) -> impl Iterator<Item = Family> + use<> {
        let has_ipv6 = self.cluster_cidrs.is_empty() || !Family::V6.ranges(&self.cluster_cidrs).is_empty();
        Family::BOTH.into_iter().take(if has_ipv6 { 2 } else { 1 })
    }

    /// Checks the values.
    ///
    /// # Errors
    /// [`Error::Invalid`] with the field's name.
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
    fn a_mode_is_one_of_four_words() {
        for (mode, name) in Mode::ALL {
            assert_eq!((name.parse::<Mode>().unwrap(), mode.to_string().as_str()), (mode, name));
        }
        assert!("VXLAN".parse::<Mode>().unwrap_err().to_string().contains("not \"VXLAN\""));
    }

    #[test]
    fn wrong_settings_are_named() {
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
