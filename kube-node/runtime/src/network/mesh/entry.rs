//! Routes, neighbor and FDB entries as values, and the diff between actual and desired entries.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::network::family::folded;

/// A hardware address.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Mac(pub(super) [u8; 6]);

impl Mac {
    /// That of the tunnel's end with this address: one that nobody sells, so that everybody can tell it.
    pub(super) fn of(end: IpAddr) -> Self {
        let [a, b, c, d] = folded(end);
        Self([0x0e, 0x58, a, b, c, d])
    }
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.map(|byte| format!("{byte:02x}")).join(":"))
    }
}

impl fmt::Debug for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// This machine's end of the tunnel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Tunnel {
    pub(super) vni: u32,
    pub(super) port: u16,
    /// The machine's address, which packets between machines bear.
    pub(super) outer: IpAddr,
    /// The end's own address, which this machine's packets to pods bear.
    pub(super) inner: IpAddr,
    pub(super) mtu: u32,
}

/// Through what a route leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Link {
    Number(u32),
    Tunnel,
}

/// Something that the kernel has to know. The order is that in which they are made: each needs those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Entry {
    /// The hardware address of a tunnel's end.
    Neighbour { end: IpAddr, mac: Mac },
    /// The machine that a tunnel's end is on.
    Forward { mac: Mac, to: IpAddr },
    /// The way to a machine's pods.
    Route { to: IpNet, via: IpAddr, link: Link },
}

/// What there can be one of.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    Neighbour(IpAddr),
    Forward(Mac),
    Route(IpNet),
}

impl Entry {
    /// The pods that it is the way to.
    pub(super) fn range(&self) -> Option<IpNet> {
        if let Self::Route { to, .. } = self { Some(*to) } else { None }
    }

    fn place(&self) -> Place {
        match *self {
            Self::Neighbour { end, .. } => Place::Neighbour(end),
            Self::Forward { mac, .. } => Place::Forward(mac),
            Self::Route { to, .. } => Place::Route(to),
        }
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Neighbour { end, mac } => write!(f, "{end} is {mac}"),
            Self::Forward { mac, to } => write!(f, "{mac} is on {to}"),
            Self::Route { to, via, link: Link::Number(link) } => write!(f, "{to} via {via} on link {link}"),
            Self::Route { to, via, link: Link::Tunnel } => write!(f, "{to} via {via} in the tunnel"),
        }
    }
}

/// A step from what there is to what there ought to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Remove(Entry),
    /// Where nothing of ours is.
    Add(Entry),
    /// In the place of what is ours.
    Replace(Entry),
}

/// The steps, in their order.
pub(super) fn difference(wanted: &BTreeSet<Entry>, present: &BTreeSet<Entry>) -> Vec<Step> {
    let places = |entries: &BTreeSet<Entry>| entries.iter().map(Entry::place).collect::<BTreeSet<_>>();
    let (kept, had) = (places(wanted), places(present));
    let gone =
        present.iter().rev().filter(|entry| !kept.contains(&entry.place())).map(|entry| Step::Remove(*entry));
    let made = wanted.difference(present).map(|entry| match had.contains(&entry.place()) {
        true => Step::Replace(*entry),
        false => Step::Add(*entry),
    });
    gone.chain(made).collect()
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Remove(entry) => write!(f, "remove {entry}"),
            Self::Add(entry) => write!(f, "add {entry}"),
            Self::Replace(entry) => write!(f, "change to {entry}"),
        }
    }
}

impl Step {
    /// The pods that the step is about the way to.
    pub(super) fn range(self) -> Option<IpNet> {
        let (Self::Remove(entry) | Self::Add(entry) | Self::Replace(entry)) = self;
        entry.range()
    }
}
