//! A minimal netlink client that covers what netfilter needs.
//!
//! A general netlink crate is not used because it allocates several times per set element and cannot stream a
//! transaction of 100,000 elements. The encoding itself is small.

mod message;
mod monitor;
mod socket;

pub(crate) use message::{AttributeWriter, MessageHeader, NetlinkBatch, flags};
pub(crate) use monitor::NftablesMonitor;
pub(crate) use socket::NetlinkSocket;
