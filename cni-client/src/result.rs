use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// The result of a successful `ADD` (section 5 of the CNI specification).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AddResult {
    /// The CNI version of the result format.
    pub cni_version: String,
    /// The interfaces created, on the host and in the container.
    pub interfaces: Vec<Interface>,
    /// The IP addresses assigned to the interfaces.
    pub ips: Vec<Address>,
    /// The routes that the plugins added.
    pub routes: Vec<Route>,
    /// The DNS settings that the network requests.
    pub dns: Dns,
}

/// An interface that a plugin created.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Interface {
    /// The interface name.
    pub name: String,
    /// The MAC address.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub mac: String,
    /// The MTU in bytes, or 0 if the plugin does not report it.
    #[serde(skip_serializing_if = "is_zero")]
    pub mtu: u32,
    /// The network namespace path, or empty for a host interface.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub sandbox: String,
}

/// An IP address that a plugin assigned.
#[doc(alias = "IPConfig")]
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Address {
    /// The address with its prefix length.
    pub address: IpNet,
    /// The default gateway of the subnet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<IpAddr>,
    /// The index in [`AddResult::interfaces`] of the interface with this address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interface: Option<usize>,
}

/// A route that a plugin added.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Route {
    /// The destination CIDR.
    pub dst: IpNet,
    /// The next hop, or `None` to use the interface's default gateway.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gw: Option<IpAddr>,
}

/// The DNS resolver settings in a CNI result.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Dns {
    /// Nameservers, in order of priority.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub nameservers: Vec<IpAddr>,
    /// The local domain for short hostname lookups.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub domain: String,
    /// Search domains, in order of priority.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub search: Vec<String>,
    /// Resolver options, as in `resolv.conf`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub options: Vec<String>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(mtu: &u32) -> bool {
    *mtu == 0
}
