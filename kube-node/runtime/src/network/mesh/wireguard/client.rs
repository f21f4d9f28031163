//! A blocking generic netlink client for WireGuard interfaces.

use std::io;
use std::path::Path;

use kube_netproxy_netlink::attribute::AttributeWriter;
use kube_netproxy_netlink::message::{Ack, NetlinkBatch, flags};
use kube_node_seam::{Error, Result};

use super::message::{self, DEVICE_NAME, Device};
use super::{PrivateKey, PublicKey, WireGuardPeer, WireGuardPeers};
use crate::network::netlink::{NetlinkSubsystem, NetnsSocket};

/// The generic netlink family that resolves the names of the others, with its command and attributes.
const CONTROLLER: u16 = 0x10;
const GET_FAMILY: u8 = 3;
const FAMILY_ID: u16 = 1;
const FAMILY_NAME: u16 = 2;
/// WireGuard's commands.
const GET_DEVICE: u8 = 0;
const SET_DEVICE: u8 = 1;

pub(in crate::network::mesh) struct WireGuardClient {
    socket: NetnsSocket,
    family_id: u16,
}

impl WireGuardClient {
    /// Looks up WireGuard's netlink family, which makes the kernel load the module.
    pub(in crate::network::mesh) fn open(netns: Option<&Path>) -> Result<Self> {
        let socket = NetnsSocket::open(netns, NetlinkSubsystem::Generic)
            .map_err(Error::io("open a generic netlink socket"))?;
        let lookup = request(CONTROLLER, GET_FAMILY, 0, |out| out.string(FAMILY_NAME, "wireguard"));
        let mut id = None;
        let answered = socket.request(lookup, |reply| id = message::array(reply.attributes(), FAMILY_ID));
        let family_id = match answered {
            Ok(()) => id.map(u16::from_ne_bytes),
            // The kernel knows no family of that name.
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(Error::io("look up WireGuard")(error)),
        };

        let Some(family_id) = family_id else {
            return Err(Error::Failed(
                "the kernel has no WireGuard: install and load the module wireguard".to_owned(),
            ));
        };
        Ok(Self { socket, family_id })
    }

    /// Gives an interface this key and port and exactly these peers, and returns its public key. Peers that are
    /// already correct keep their sessions.
    pub(in crate::network::mesh) fn configure(
        &self,
        name: &str,
        key: &PrivateKey,
        port: u16,
        peers: &WireGuardPeers,
    ) -> Result<Option<PublicKey>> {
        let mut device = self.device(name)?;
        if device.private_key.as_ref() != Some(key) || device.port != port {
            self.set(name, |out| message::write_identity(out, key, port))
                .map_err(Error::io(format!("listen for WireGuard on UDP port {port}")))?;
            device = self.device(name)?;
        }

        for key in device.peers.keys().filter(|key| !peers.contains_key(*key)) {
            self.set_peer(name, key, None)?;
        }
        for (key, desired) in peers {
            if let Some(update) = desired.update_for(device.peers.get(key)) {
                self.set_peer(name, key, Some(&update))?;
            }
        }
        Ok(device.public_key)
    }

    /// Adds or updates a peer, or removes it if `peer` is `None`.
    fn set_peer(&self, name: &str, key: &PublicKey, peer: Option<&WireGuardPeer>) -> Result<()> {
        self.set(name, |out| message::write_peer(out, key, peer))
            .map_err(Error::io(format!("update the WireGuard peer {key}")))
    }

    fn device(&self, name: &str) -> Result<Device> {
        let mut device = Device::default();
        let dump = request(self.family_id, GET_DEVICE, flags::DUMP, |out| out.string(DEVICE_NAME, name));
        let result = self.socket.request(dump, |reply| device.merge(reply.attributes()));
        result.map(|()| device).map_err(Error::io(format!("read the WireGuard settings of {name}")))
    }

    fn set(&self, name: &str, fill: impl FnOnce(&mut AttributeWriter<'_>)) -> io::Result<()> {
        let change = request(self.family_id, SET_DEVICE, 0, |out| {
            out.string(DEVICE_NAME, name);
            fill(out);
        });
        self.socket.request(change, |_| {})
    }
}

fn request(
    family_id: u16,
    command: u8,
    flags: u16,
    fill: impl FnOnce(&mut AttributeWriter<'_>),
) -> NetlinkBatch {
    const VERSION: u8 = 1;
    let mut batch = NetlinkBatch::non_atomic(Ack::Last);
    batch.raw_message(family_id, flags, |out| {
        out.raw(&[command, VERSION, 0, 0]);
        fill(out);
    });
    batch
}
