//! A joined machine's record of its cluster and of its own settings, in the data directory.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube::Client;
use kube::config::Kubeconfig;
use kube_cluster_compose::Failure;
use kube_cluster_programs::{client, json_file};
use kube_node::identity::ClusterInfo;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::failover::Servers;
use super::{Departure, discover};
use crate::fence::Epoch;
use crate::settings::PublishedSettings;
use crate::{ControlPlaneConfig, MachineConfig, NodeConfig, RoleConfig};

pub(super) const FILE: &str = "joined.json";

/// A node's place in a cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Joined {
    /// The API server, as `https://HOST:PORT`.
    pub(crate) server: String,
    /// The API servers that the cluster has had since, the latest first.
    #[serde(default)]
    pub(crate) others: Vec<String>,
    /// The latest recovery that this node has seen; it uses no API server from before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) recovery: Option<Epoch>,
    /// Its CA, PEM.
    pub(crate) ca: String,
    pub(crate) node_name: String,
    #[serde(flatten)]
    node: NodeConfig,
    #[serde(default, rename = "options")]
    roles: RoleConfig,
    pub(crate) settings: PublishedSettings,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) departure: Option<Departure>,
}

impl Joined {
    pub(crate) fn new(info: ClusterInfo, settings: PublishedSettings, machine: &MachineConfig) -> Self {
        let (server, ca, node_name) = (info.server, info.ca_pem, machine.node_name());
        let (node, roles) = (NodeConfig::default(), RoleConfig::default());
        Self {
            server,
            others: Vec::new(),
            recovery: None,
            ca,
            node_name,
            node,
            roles,
            settings,
            departure: None,
        }
        .with(machine)
    }

    /// Remembers what `machine` sets.
    fn with(self, machine: &MachineConfig) -> Self {
        Self {
            node: NodeConfig { name: None, ..machine.node.or(self.node) },
            roles: machine.roles.or(self.roles),
            ..self
        }
    }

    /// Takes the settings of a later start, unless it names another node.
    pub(crate) fn again(self, machine: &MachineConfig) -> Result<Self, Failure> {
        if machine.node.name.as_ref().is_some_and(|other| *other != self.node_name) {
            let (dir, name, server) = (machine.data_dir.display(), &self.node_name, &self.server);
            return Err(
                format!("{dir} belongs to the node {name} of {server}: `cluster leave` ends that").into()
            );
        }
        Ok(self.with(machine))
    }

    pub(crate) fn read(dir: &Path) -> Result<Option<Self>, Failure> {
        json_file::read(&dir.join(FILE))
    }

    pub(crate) fn write(&self, dir: &Path) -> Result<(), Failure> {
        json_file::write(&dir.join(FILE), self)
    }

    pub(crate) fn forget(dir: &Path) -> Result<(), Failure> {
        json_file::remove(&dir.join(FILE))
    }

    /// The node's kubeconfig, which names the file of its client certificate.
    pub(super) fn node_kubeconfig(&self, dir: &Path) -> Result<Kubeconfig, Failure> {
        let file = discover::config(self, dir).client_file();
        Self::kubeconfig((&self.server, &self.ca), &json!({"client-certificate": file, "client-key": file}))
    }

    /// The node as a client of whichever API server answers.
    pub(crate) async fn node_client(&self, dir: &Path) -> Result<Client, Failure> {
        let config = client::config(self.node_kubeconfig(dir)?).await?;
        Ok(self.servers().await?.client(config))
    }

    /// The cluster's API servers, with one that answers in use.
    pub(crate) async fn servers(&self) -> Result<Servers, Failure> {
        let config = client::config(Self::kubeconfig((&self.server, &self.ca), &json!({}))?).await?;
        let servers = Servers::new(config, &self.ca, self.recovery);
        servers.look(&self.others).await;
        Ok(servers)
    }

    /// The machine with what it has remembered, and what the cluster has told it.
    pub(crate) fn apply(&self, machine: MachineConfig) -> MachineConfig {
        let MachineConfig { data_dir, explicit, maintenance, backends, statement, .. } = machine;
        MachineConfig {
            data_dir,
            node: NodeConfig { name: Some(self.node_name.clone()), ..self.node.clone() },
            control_plane: ControlPlaneConfig::default(),
            roles: self.roles.clone(),
            ranges: self.settings.ranges(),
            cluster: self.settings.settings(),
            explicit,
            maintenance,
            backends,
            statement,
            inherited: Some(self.settings.clone()),
        }
    }

    /// A kubeconfig of the cluster with these credentials.
    pub(crate) fn kubeconfig(info: (&str, &str), user: &Value) -> Result<Kubeconfig, Failure> {
        let (server, ca) = info;
        let ca = STANDARD.encode(ca);
        let cluster = json!({"server": server, "certificate-authority-data": ca});
        let context = json!({"cluster": "kubernetes", "user": "node"});
        Ok(serde_json::from_value(json!({"apiVersion": "v1", "kind": "Config", "current-context": "node",
            "clusters": [{"name": "kubernetes", "cluster": cluster}], "users": [{"name": "node", "user": user}],
            "contexts": [{"name": "node", "context": context}]}))?)
    }

    #[cfg(test)]
    pub(crate) fn example() -> Self {
        serde_json::from_str(tests::SNAPSHOT).unwrap()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Part, Runtime};

    pub(super) const SNAPSHOT: &str = include_str!("../../snapshots/joined.json");

    #[test]
    fn saved_settings_match_their_snapshot() {
        let joined: Joined = serde_json::from_str(SNAPSHOT).unwrap();
        assert_eq!(json!(joined), SNAPSHOT.parse::<Value>().unwrap());
        let machine = joined.apply(MachineConfig::new("/data"));
        assert_eq!(
            (machine.node_name().as_str(), machine.runtime(), machine.kubelet_port()),
            ("two", Runtime::Fake, 10251)
        );
        assert_eq!(
            (&machine.cluster.disable[..], machine.cluster.pod_network.to_string()),
            (&[Part::Dns][..], "vxlan".into())
        );
        let again =
            Joined::new(ClusterInfo::new(&joined.server, &joined.ca), joined.settings.clone(), &machine);
        assert_eq!(Joined { others: joined.others.clone(), ..again }, joined);
        assert_eq!(
            PublishedSettings::new(&machine, machine.cluster.clone(), Default::default()),
            joined.settings
        );
    }

    #[test]
    fn setting_is_remembered_until_it_is_set_again() {
        let joined = Joined::example();
        let again = |change: fn(&mut MachineConfig)| joined.clone().again(&MachineConfig::example(change));
        assert_eq!(again(|_| {}).unwrap(), joined);
        let machine = again(|machine| machine.node.kubelet_port = Some(10250))
            .unwrap()
            .apply(MachineConfig::new("/data"));
        assert_eq!((machine.runtime(), machine.kubelet_port()), (Runtime::Fake, 10250));
        let error = again(|machine| machine.node.name = Some("three".into())).unwrap_err().to_string();
        assert!(error.contains("/data belongs to the node two of https://192.0.2.1:6443"), "{error}");
    }
}
