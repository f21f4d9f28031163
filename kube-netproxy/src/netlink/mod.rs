//! The netfilter sockets of the nftables dataplane, built on `kube-netproxy-netlink`, and the machine's subnets.

mod monitor;
mod socket;
mod subnets;

pub(crate) use monitor::NftablesMonitor;
pub(crate) use socket::NetfilterSocket;
pub(crate) use subnets::{EthernetSubnet, ethernet_subnets};
