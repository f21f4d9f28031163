//! The netfilter sockets of the nftables dataplane, built on `kube-netproxy-netlink`.

mod monitor;
mod socket;

pub(crate) use monitor::NftablesMonitor;
pub(crate) use socket::NetfilterSocket;
