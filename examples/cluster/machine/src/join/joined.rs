//! What a machine that has joined knows of its cluster and of itself, kept in its data folder.

use std::net::IpAddr;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Parser;
use kube::config::Kubeconfig;
use kube_cluster_compose::Failure;
use kube_cluster_programs::{client, json_file};
use kube_node::identity::{ClusterInfo, KeyHash};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::failover::Servers;
use super::settings::Settings;
use crate::command::JoinFlags;
use crate::fence::Epoch;
use crate::{Flags, RoleOptions, Runtime};

const FILE: &str = "joined.json";

/// A node's place in a cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Joined {
    /// The API server, as `https://HOST:PORT`.
    pub(super) server: String,
    /// The API servers that the cluster has had since, the latest first.
    #[serde(default)]
    pub(super) others: Vec<String>,
    /// The latest recovery that this node has seen; it uses no API server from before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) recovery: Option<Epoch>,
    /// Its CA, PEM.
    pub(super) ca: String,
    pub(super) node_name: String,
    /// None for the address that packets to the outside carry, which may be another one tomorrow.
    node_ip: Option<IpAddr>,
    second_node_ip: Option<IpAddr>,
    #[serde(default)]
    network: kube_cluster_programs::node_role::CniFlags,
    kubelet_port: u16,
    runtime: Option<String>,
    cgroup_driver: Option<String>,
    #[serde(default)]
    images: kube_cluster_programs::node_role::ImageFlags,
    #[serde(default)]
    no_firewall_rules: bool,
    #[serde(default)]
    options: RoleOptions,
    pub(super) settings: Settings,
}

impl Joined {
    pub(super) fn new(info: ClusterInfo, node_name: String, settings: Settings, flags: &JoinFlags) -> Self {
        let joined = Self {
            server: info.server,
            others: Vec::new(),
            recovery: None,
            ca: info.ca_pem,
            node_name,
            node_ip: None,
            second_node_ip: None,
            network: Default::default(),
            kubelet_port: 10250,
            runtime: None,
            cgroup_driver: None,
            images: Default::default(),
            no_firewall_rules: false,
            options: RoleOptions::default(),
            settings,
        };
        joined.with(flags)
    }

    /// What the flags say counts from now on.
    fn with(self, flags: &JoinFlags) -> Self {
        Self {
            node_ip: flags.node_ip.or(self.node_ip),
            second_node_ip: flags.node_ip.map_or(self.second_node_ip, |_| flags.second_family.node_ip),
            network: flags.network.or(self.network),
            kubelet_port: flags.kubelet_port.unwrap_or(self.kubelet_port),
            runtime: flags.runtime.as_ref().map(Runtime::to_string).or(self.runtime),
            cgroup_driver: flags.cgroup_driver.map(|driver| driver.to_string()).or(self.cgroup_driver),
            images: flags.images.or(self.images),
            no_firewall_rules: flags.no_firewall_rules.unwrap_or(self.no_firewall_rules),
            options: flags.options.or(self.options),
            ..self
        }
    }

    /// The same node again, unless the flags are about another one.
    pub(super) fn again(self, flags: &JoinFlags) -> Result<Self, Failure> {
        let hash = KeyHash::of_certificate(&self.ca)?;
        let is_other = flags.ca_hash.is_some_and(|other| other != hash)
            || flags.node_name.as_ref().is_some_and(|other| *other != self.node_name);
        if is_other {
            let (dir, name, server) = (flags.data_dir.display(), &self.node_name, &self.server);
            return Err(
                format!("{dir} belongs to the node {name} of {server}: `cluster leave` ends that").into()
            );
        }
        Ok(self.with(flags))
    }

    pub(super) fn read(dir: &Path) -> Result<Option<Self>, Failure> {
        json_file::read(&dir.join(FILE))
    }

    pub(super) fn write(&self, dir: &Path) -> Result<(), Failure> {
        json_file::write(&dir.join(FILE), self)
    }

    pub(super) fn forget(dir: &Path) -> Result<(), Failure> {
        json_file::remove(&dir.join(FILE))
    }

    /// The way to whichever API server answers.
    pub(super) async fn servers(&self) -> Result<Servers, Failure> {
        let config = client::config(Self::kubeconfig((&self.server, &self.ca), &json!({}))?).await?;
        let servers = Servers::new(config, &self.ca, self.recovery);
        servers.look(&self.others).await;
        Ok(servers)
    }

    /// The first machine's flags, as far as they are about a node.
    pub(super) fn flags(&self, dir: &Path) -> Result<Flags, Failure> {
        let mut flags = Flags::try_parse_from(["cluster"])?;
        flags.data_dir = dir.to_owned();
        (flags.node_ip, flags.second_family.node_ip) = (self.node_ip, self.second_node_ip);
        flags.network = self.network.clone();
        flags.kubelet_port = self.kubelet_port;
        flags.images = self.images.clone();
        flags.runtime = self.runtime.as_deref().map(str::parse).transpose()?;
        if let Some(driver) = &self.cgroup_driver {
            flags.cgroup_driver = driver.parse()?;
        }
        flags.no_firewall_rules = self.no_firewall_rules;
        let settings = &self.settings;
        (flags.options, flags.features) = (self.options.clone(), settings.features.clone());
        if let Some(ports) = settings.ingress_ports {
            [flags.ingress_http_port, flags.ingress_https_port] = ports;
        }
        flags.kubelet.inherited.clone_from(&settings.kubelet);
        (flags.cluster_cidr, flags.service_cidr) = (settings.cluster_cidr, settings.service_cidr);
        (flags.second_family.cluster_cidr, flags.second_family.service_cidr) =
            (settings.second_cluster_cidr, settings.second_service_cidr);
        if let Some(mode) = &settings.pod_network {
            flags.pod_network = mode.parse()?;
        }
        flags.load_balancer_cidr = settings.load_balancer_cidr.unwrap_or(settings.service_cidr);
        Ok(flags)
    }

    /// A kubeconfig of the cluster for somebody with these credentials.
    pub(super) fn kubeconfig(info: (&str, &str), user: &Value) -> Result<Kubeconfig, Failure> {
        let (server, ca) = info;
        let ca = STANDARD.encode(ca);
        let cluster = json!({"server": server, "certificate-authority-data": ca});
        let context = json!({"cluster": "kubernetes", "user": "node"});
        Ok(serde_json::from_value(json!({"apiVersion": "v1", "kind": "Config", "current-context": "node",
            "clusters": [{"name": "kubernetes", "cluster": cluster}], "users": [{"name": "node", "user": user}],
            "contexts": [{"name": "node", "context": context}]}))?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_typed_once_counts_until_it_is_typed_again() {
        let typed = |flags: JoinFlags| JoinFlags { data_dir: "/data".into(), ..flags };
        let first = typed(JoinFlags {
            runtime: Some(Runtime::Cri("/run/c.sock".into())),
            kubelet_port: Some(10350),
            ..JoinFlags::default()
        });
        let pki = tempfile::tempdir().unwrap();
        let pki = kube_api::pki::Pki::open(pki.path(), jiff::Timestamp::now()).unwrap();
        let info = ClusterInfo::new("https://192.0.2.1:6443", pki.ca_pem());
        let joined = Joined::new(info, "two".into(), Settings::example(), &first);
        let dir = tempfile::tempdir().unwrap();
        joined.write(dir.path()).unwrap();
        let known = Joined::read(dir.path()).unwrap().expect("it was written");
        assert_eq!(known, joined);
        let again = known.clone().again(&typed(JoinFlags::default())).unwrap();
        assert_eq!(again, joined);
        let changed = JoinFlags { kubelet_port: Some(10250), ..JoinFlags::default() };
        let flags = again.again(&typed(changed)).unwrap().flags(Path::new("/data")).unwrap();
        assert_eq!((flags.runtime(), flags.kubelet_port), (Runtime::Cri("/run/c.sock".into()), 10250));
        assert_eq!(flags.pod_network.to_string(), "vxlan", "as on the first machine");
        let other = JoinFlags { node_name: Some("three".into()), ..JoinFlags::default() };
        let error = known.again(&typed(other)).unwrap_err().to_string();
        assert!(error.contains("/data belongs to the node two of https://192.0.2.1:6443"), "{error}");
    }
}
