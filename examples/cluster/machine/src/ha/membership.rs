//! A control plane node's record of its place among the others.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::json_file;
use serde::{Deserialize, Serialize};

use crate::MachineConfig;
use crate::join::Departure;
use crate::maintenance::state;

const FILE: &str = "control-plane.json";
/// etcd's client port.
pub(super) const CLIENT_PORT: u16 = 2379;
pub(super) const PEER_PORT: u16 = 2380;
const ADVERTISE_ADDRESS: &str = "advertise-address";

/// A machine's place in a control plane of several.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Membership {
    pub(crate) node: String,
    /// Where the others reach it.
    pub(crate) address: IpAddr,
    /// Whether a start has seen that this is the node's own address, and so may change with it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_node_ip: bool,
    /// The machine that lets it in; the first has none.
    pub(crate) sponsor: Option<IpAddr>,
    /// Whether its etcd member has been promoted to a voter.
    pub(crate) votes: bool,
    /// Tells this etcd cluster from an earlier one at the same address, whose members may return.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    token: Option<String>,
    pub(super) secure_port: u16,
    authorization_mode: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) departure: Option<Departure>,
}

pub(super) fn url(address: IpAddr, port: u16) -> String {
    format!("https://{}", SocketAddr::new(address, port))
}

impl Membership {
    pub(crate) fn first(node: String, machine: &MachineConfig) -> Self {
        let authorization_mode =
            machine.control_plane.authorization_modes.iter().map(ToString::to_string).collect();
        let (address, secure_port) = (machine.advertise_address(), machine.control_plane.secure_port);
        let token = Some(uuid::Uuid::new_v4().to_string());
        let (sponsor, departure) = (None, None);
        Self {
            node,
            address,
            is_node_ip: false,
            sponsor,
            votes: false,
            token,
            secure_port,
            authorization_mode,
            departure,
        }
    }

    /// The membership of a machine that this one sponsors.
    pub(crate) fn next(&self, node: &str, address: IpAddr) -> Self {
        Self { node: node.to_owned(), address, sponsor: Some(self.address), votes: false, ..self.clone() }
    }

    pub(crate) fn read(dir: &Path) -> Result<Option<Self>, Failure> {
        json_file::read(&dir.join(FILE))
    }

    pub(crate) fn write(&self, dir: &Path) -> Result<(), Failure> {
        json_file::write(&dir.join(FILE), self)
    }

    pub(crate) fn forget(dir: &Path) -> Result<(), Failure> {
        [state::FILE, FILE].iter().try_for_each(|file| json_file::remove(&dir.join(file)))
    }

    /// Sets what all control plane nodes have agreed on, and the name by which they know this one. A stated advertise address stays,
    /// for the start to follow.
    pub(crate) fn apply(&self, mut machine: MachineConfig) -> Result<MachineConfig, Failure> {
        let config = &mut machine.control_plane;
        config.authorization_modes =
            self.authorization_mode.iter().map(|mode| mode.parse()).collect::<Result<_, _>>()?;
        (config.static_pods, config.secure_port) = (true, self.secure_port);
        machine.explicit.extend(config.advertise_address.map(|_| ADVERTISE_ADDRESS.to_owned()));
        config.advertise_address.get_or_insert(self.address);
        machine.node.name = Some(self.node.clone());
        Ok(machine)
    }

    /// The advertise address that the machine stated before [`apply`](Self::apply).
    pub(super) fn stated_address(machine: &MachineConfig) -> Option<IpAddr> {
        machine.control_plane.advertise_address.filter(|_| machine.explicit.contains(ADVERTISE_ADDRESS))
    }

    /// The API server of one of the machines.
    pub(crate) fn server(&self, machine: IpAddr) -> String {
        url(machine, self.secure_port)
    }

    pub(super) fn peer_url(&self) -> String {
        url(self.address, PEER_PORT)
    }

    /// The machine need not have the address at which it is reached.
    pub(crate) fn listens_at(&self) -> IpAddr {
        if self.address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() }
    }

    /// The flags that make its etcd a member, whose certificates are in `pki`.
    pub(crate) fn etcd_flags(&self, pki: &str) -> [String; 8] {
        // No node has a capital letter in its name.
        let sponsor = self.sponsor.map(|at| format!(",Sponsor={}", url(at, PEER_PORT))).unwrap_or_default();
        [
            format!("--initial-advertise-peer-urls={}", self.peer_url()),
            format!("--initial-cluster={}={}{sponsor}", self.node, self.peer_url()),
            format!("--initial-cluster-state={}", if sponsor.is_empty() { "new" } else { "existing" }),
            format!("--initial-cluster-token={}", self.token.as_deref().unwrap_or("etcd-cluster")),
            format!("--listen-peer-urls={}", url(self.listens_at(), PEER_PORT)),
            format!("--peer-cert-file={pki}/server.crt"),
            format!("--peer-key-file={pki}/server.key"),
            format!("--peer-trusted-ca-file={pki}/ca.crt"),
        ]
    }

    #[cfg(test)]
    pub(crate) fn example() -> Self {
        Self::first(
            "one".into(),
            &MachineConfig::example(|machine| machine.node.ip = Some([192, 0, 2, 1].into())),
        )
    }
}
