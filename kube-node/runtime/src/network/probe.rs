//! Changes to the calling thread's own, new network namespace.

use std::io;

use netlink_packet_route::RouteNetlinkMessage as Message;
use netlink_packet_route::link::{InfoKind, LinkAttribute, LinkInfo, LinkMessage};

use super::link::{LOOPBACK, set_link_up};
use super::netlink::{NetlinkRequest, NetlinkSubsystem, NetnsSocket};

pub(crate) fn loopback_up() -> io::Result<()> {
    let request = NetlinkRequest::new(set_link_up(LOOPBACK));
    NetnsSocket::open(None, NetlinkSubsystem::Routing)?.execute(vec![request])
}

/// Creates a veth pair, which fails if the kernel lacks the module.
pub(crate) fn veth() -> io::Result<()> {
    let mut link = LinkMessage::default();
    link.attributes.push(LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Veth)]));
    let request = NetlinkRequest::create_non_exclusive(Message::NewLink(link));
    NetnsSocket::open(None, NetlinkSubsystem::Routing)?.execute(vec![request])
}
