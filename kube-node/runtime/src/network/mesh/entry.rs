//! Models routes, neighbour entries and FDB entries, and diffs the actual entries against the desired ones.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::network::family::fold_to_mac_suffix;

/// A MAC address.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MacAddress(pub(super) [u8; 6]);

impl MacAddress {
    /// Derives a VXLAN endpoint's locally administered MAC address from its IP, so that every node can compute it.
    pub(super) fn from_ip(end: IpAddr) -> Self {
        let [a, b, c, d] = fold_to_mac_suffix(end);
        Self([0x0e, 0x58, a, b, c, d])
    }
}

impl fmt::Display for MacAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.map(|byte| format!("{byte:02x}")).join(":"))
    }
}

impl fmt::Debug for MacAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The settings of the local VXLAN interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct VxlanDevice {
    pub(super) vni: u32,
    pub(super) port: u16,
    /// The node IP, used as the source of encapsulated packets.
    pub(super) underlay_ip: IpAddr,
    /// The interface's own IP, used as the source of this node's packets to remote pods.
    pub(super) overlay_ip: IpAddr,
    pub(super) mtu: u32,
}

/// The settings of the local tunnel interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TunnelDevice {
    Vxlan(VxlanDevice),
    WireGuard { overlay_ip: IpAddr, mtu: u32 },
}

impl TunnelDevice {
    pub(super) fn overlay_ip(&self) -> IpAddr {
        let (Self::Vxlan(VxlanDevice { overlay_ip, .. }) | Self::WireGuard { overlay_ip, .. }) = self;
        *overlay_ip
    }
}

/// A route's output interface: an interface index or the tunnel interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RouteDevice {
    Index(u32),
    Tunnel,
}

/// A kernel neighbour entry, FDB entry or route. Variants are in creation order, since each depends on those
/// before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ForwardingEntry {
    /// A neighbour entry that maps a remote VXLAN endpoint's IP to its MAC address.
    Neighbour { end: IpAddr, mac: MacAddress },
    /// An FDB entry that maps a remote VXLAN endpoint's MAC address to its node IP.
    Fdb { mac: MacAddress, to: IpAddr },
    /// A route without a gateway, through the tunnel.
    TunnelRoute { to: IpNet },
    /// A route that makes this host answer for an address, without offering it as a source address.
    LocalRoute { to: IpNet },
    /// A route to a node's pod CIDR, or to one address in it. `source` is its preferred source address.
    Route { to: IpNet, via: IpAddr, link: RouteDevice, source: Option<IpAddr> },
}

/// The key that uniquely identifies a route, neighbour entry or FDB entry in the kernel.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ForwardingEntryKey {
    Neighbour(IpAddr),
    Fdb(MacAddress),
    Route(IpNet),
}

impl ForwardingEntry {
    /// Returns the destination pod CIDR, if this entry is a route.
    pub(super) fn pod_cidr(&self) -> Option<IpNet> {
        if let Self::Route { to, .. } | Self::TunnelRoute { to } = self { Some(*to) } else { None }
    }

    fn key(&self) -> ForwardingEntryKey {
        match *self {
            Self::Neighbour { end, .. } => ForwardingEntryKey::Neighbour(end),
            Self::Fdb { mac, .. } => ForwardingEntryKey::Fdb(mac),
            Self::Route { to, .. } | Self::TunnelRoute { to } | Self::LocalRoute { to } => {
                ForwardingEntryKey::Route(to)
            }
        }
    }
}

impl fmt::Display for ForwardingEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Neighbour { end, mac } => write!(f, "{end} is {mac}"),
            Self::Fdb { mac, to } => write!(f, "{mac} is on {to}"),
            Self::TunnelRoute { to } => write!(f, "{to} in the tunnel"),
            Self::LocalRoute { to } => write!(f, "{to} is local"),
            Self::Route { to, via, link: RouteDevice::Index(link), .. } => {
                write!(f, "{to} via {via} on link {link}")
            }
            Self::Route { to, via, link: RouteDevice::Tunnel, .. } => {
                write!(f, "{to} via {via} in the tunnel")
            }
        }
    }
}

/// One change that moves the kernel's routes, neighbour entries and FDB entries towards the desired state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ForwardingEntryChange {
    Remove(ForwardingEntry),
    /// Adds a route, neighbour entry or FDB entry that does not exist yet.
    Add(ForwardingEntry),
    /// Replaces the mesh's existing route, neighbour entry or FDB entry with the same key.
    Replace(ForwardingEntry),
}

/// Returns the changes that turn `present` into `desired`, in the order they must be applied.
pub(super) fn diff_entries(
    desired: &BTreeSet<ForwardingEntry>,
    present: &BTreeSet<ForwardingEntry>,
) -> Vec<ForwardingEntryChange> {
    let desired_keys: BTreeSet<_> = desired.iter().map(ForwardingEntry::key).collect();
    let present_keys: BTreeSet<_> = present.iter().map(ForwardingEntry::key).collect();

    // An entry is removed before those that it depends on, and added after them.
    let mut changes = Vec::new();
    for entry in present.iter().rev() {
        if !desired_keys.contains(&entry.key()) {
            changes.push(ForwardingEntryChange::Remove(*entry));
        }
    }
    for entry in desired.difference(present) {
        if present_keys.contains(&entry.key()) {
            changes.push(ForwardingEntryChange::Replace(*entry));
        } else {
            changes.push(ForwardingEntryChange::Add(*entry));
        }
    }
    changes
}

impl fmt::Display for ForwardingEntryChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Remove(entry) => write!(f, "remove {entry}"),
            Self::Add(entry) => write!(f, "add {entry}"),
            Self::Replace(entry) => write!(f, "change to {entry}"),
        }
    }
}

impl ForwardingEntryChange {
    /// Returns the destination pod CIDR, if this change concerns a route.
    pub(super) fn pod_cidr(self) -> Option<IpNet> {
        let (Self::Remove(entry) | Self::Add(entry) | Self::Replace(entry)) = self;
        entry.pod_cidr()
    }
}
