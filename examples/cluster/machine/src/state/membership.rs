//! The persisted record of a node's membership in an HA control plane.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use kube_api::auth::AuthorizationMode;
use kube_cluster_compose::Failure;
use kube_cluster_programs::json_file;
use serde::{Deserialize, Serialize};

use super::history;
use super::role::LeaveMarker;
use super::shared_store::SharedStore;
use crate::config::MachineConfig;

const FILE: &str = "control-plane.json";
/// etcd's client port.
pub(crate) const CLIENT_PORT: u16 = 2379;
pub(crate) const PEER_PORT: u16 = 2380;

/// A machine's membership in a multi-node control plane.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ControlPlaneMembership {
    pub(crate) node: String,
    /// The address at which the other control plane nodes reach this one.
    pub(crate) address: IpAddr,
    /// Whether startup has observed that `address` is the node IP, and so may change with it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_node_ip: bool,
    /// The existing control plane node through which this one joins. `None` on the first node.
    pub(crate) sponsor: Option<IpAddr>,
    /// Whether this node's etcd member has been promoted to a voter. With a shared store, whether it has started.
    pub(crate) votes: bool,
    /// The etcd cluster token. Distinguishes this cluster from an earlier one at the same address, whose
    /// members may come back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    token: Option<String>,
    pub(crate) secure_port: u16,
    authorization_mode: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) departure: Option<LeaveMarker>,
    /// `None` if the node runs static pods, and among them an etcd member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) shared_store: Option<SharedStore>,
}

pub(crate) fn url(address: IpAddr, port: u16) -> String {
    format!("https://{}", SocketAddr::new(address, port))
}

impl ControlPlaneMembership {
    pub(crate) fn first(node: String, api_server: SocketAddr, modes: &[AuthorizationMode]) -> Self {
        Self {
            node,
            address: api_server.ip(),
            is_node_ip: false,
            sponsor: None,
            votes: false,
            token: Some(uuid::Uuid::new_v4().to_string()),
            secure_port: api_server.port(),
            authorization_mode: modes.iter().map(ToString::to_string).collect(),
            departure: None,
            shared_store: None,
        }
    }

    /// Returns the membership for a new node that joins through this one.
    pub(crate) fn for_joining_node(&self, node: &str, address: IpAddr) -> Self {
        Self { node: node.to_owned(), address, sponsor: Some(self.address), votes: false, ..self.clone() }
    }

    pub(crate) fn read(dir: &Path) -> Result<Option<Self>, Failure> {
        json_file::read(&dir.join(FILE))
    }

    /// Like [`read`](Self::read), but returns `None` for a node that runs no etcd member.
    pub(crate) fn read_etcd_member(dir: &Path) -> Result<Option<Self>, Failure> {
        Ok(Self::read(dir)?.filter(|membership| membership.shared_store.is_none()))
    }

    pub(crate) fn write(&self, dir: &Path) -> Result<(), Failure> {
        json_file::write(&dir.join(FILE), self)
    }

    /// Removes the record, and also `state.json`, which lives only as long as the machine's cluster.
    pub(crate) fn forget(dir: &Path) -> Result<(), Failure> {
        json_file::remove(&dir.join(history::FILE))?;
        json_file::remove(&dir.join(FILE))
    }

    /// Applies the settings that all control plane nodes share, and this member's node name. An explicit
    /// advertise address is kept, so that startup can move the member to it.
    pub(crate) fn apply(&self, mut machine: MachineConfig) -> Result<MachineConfig, Failure> {
        let config = &mut machine.control_plane;
        config.authorization_modes =
            self.authorization_mode.iter().map(|mode| mode.parse()).collect::<Result<_, _>>()?;
        config.secure_port = Some(self.secure_port);
        machine.node.name = Some(self.node.clone());

        match &self.shared_store {
            Some(SharedStore { etcd: Some(etcd), .. }) if !machine.backends.has_store() => {
                etcd.apply(config);
            }
            Some(_) => {}
            None => {
                config.static_pods = true;
                config.member_address = Some(self.address);
            }
        }

        Ok(machine)
    }

    /// Returns the advertise address that the configuration of an etcd member sets.
    pub(crate) fn explicit_advertise_address(machine: &MachineConfig) -> Option<IpAddr> {
        machine.control_plane.member_address.and(machine.control_plane.advertise_address)
    }

    /// Returns the URL of the API server on the given control plane node.
    pub(crate) fn server(&self, machine: IpAddr) -> String {
        url(machine, self.secure_port)
    }

    pub(crate) fn cluster_token(&self) -> &str {
        self.token.as_deref().unwrap_or("etcd-cluster")
    }

    /// Whether the node has yet to complete its first start as a member.
    pub(crate) fn is_new(&self) -> bool {
        !self.votes
    }

    pub(crate) fn peer_url(&self) -> String {
        url(self.address, PEER_PORT)
    }

    /// Returns the wildcard address to listen on, because the advertised address may not be on a local interface.
    pub(crate) fn listen_address(&self) -> IpAddr {
        if self.address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() }
    }

    /// Returns the clustering flags for this node's etcd, whose certificates are in `pki`.
    pub(crate) fn etcd_flags(&self, pki: &str) -> [String; 8] {
        // The existing member is listed in `--initial-cluster` under the placeholder name `Sponsor`, which
        // cannot collide with a node name because node names are lowercase.
        let mut members = vec![format!("{}={}", self.node, self.peer_url())];
        if let Some(sponsor) = self.sponsor {
            members.push(format!("Sponsor={}", url(sponsor, PEER_PORT)));
        }
        let state = if self.sponsor.is_some() { "existing" } else { "new" };

        [
            format!("--initial-advertise-peer-urls={}", self.peer_url()),
            format!("--initial-cluster={}", members.join(",")),
            format!("--initial-cluster-state={state}"),
            format!("--initial-cluster-token={}", self.cluster_token()),
            format!("--listen-peer-urls={}", url(self.listen_address(), PEER_PORT)),
            format!("--peer-cert-file={pki}/server.crt"),
            format!("--peer-key-file={pki}/server.key"),
            format!("--peer-trusted-ca-file={pki}/ca.crt"),
        ]
    }

    #[cfg(test)]
    pub(crate) fn example() -> Self {
        let defaults = crate::config::ControlPlaneConfig::default();
        Self::first(
            "one".into(),
            ([192, 0, 2, 1], defaults.secure_port()).into(),
            &defaults.authorization_modes(),
        )
    }
}
