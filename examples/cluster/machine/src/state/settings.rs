//! The settings that every node needs, stored in kubeadm's format in the `kubeadm-config` and
//! `kubelet-config` ConfigMaps.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;

use ipnet::IpNet;
use kube::api::DynamicObject;
use kube_cluster_compose::Failure;
use kube_cluster_programs::json_file;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::store::peek;
use crate::config::settings::DeclaredSettings;
use crate::config::{BuiltinComponent, ResolvedCidrs, ResolvedSettings, StoreChoice, cidrs, domain, kubelet};

/// The location of a YAML document in a ConfigMap of `kube-system`.
#[derive(Clone, Copy)]
pub(crate) struct ConfigMapEntry {
    pub(crate) name: &'static str,
    pub(crate) key: &'static str,
}

pub(crate) const CLUSTER: ConfigMapEntry =
    ConfigMapEntry { name: "kubeadm-config", key: "ClusterConfiguration" };
pub(crate) const KUBELET: ConfigMapEntry = ConfigMapEntry { name: "kubelet-config", key: "kubelet" };

// Settings that kubeadm does not have are stored as annotations on `kubeadm-config`.
const LOAD_BALANCER_CIDR: &str = "cluster.local/load-balancer-cidr";
const POD_NETWORK: &str = "cluster.local/pod-network";
const FEATURES: &str = "cluster.local/features";
const INGRESS_PORTS: &str = "cluster.local/ingress-ports";

const OWNERS: &str = "cluster.local/setting-owners";

/// The prefix of the placeholder owner of settings that an earlier release stored without owners. The API
/// endpoint follows the prefix. No node name can start with it.
pub(crate) const LEGACY_OWNER_PREFIX: &str = "@";

/// A control plane node's cached copy of the settings, used until its API server responds.
pub(crate) const CACHE_FILE: &str = "settings.json";

/// The cluster's CIDRs, DNS and cluster-wide settings, in the format that machines also save to disk.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PublishedSettings {
    pub(crate) cluster_cidr: IpNet,
    pub(crate) service_cidr: IpNet,
    /// The pod CIDR (and, below, the Service CIDR) of a dual-stack cluster's secondary IP family.
    pub(crate) second_cluster_cidr: Option<IpNet>,
    pub(crate) second_service_cidr: Option<IpNet>,
    pub(crate) load_balancer_cidr: Option<IpNet>,
    pub(crate) dns: Vec<IpAddr>,
    pub(crate) domain: String,
    /// The routing mode between the nodes' pods, on which all nodes must agree.
    pub(crate) pod_network: Option<String>,
    /// The fields of the `KubeletConfiguration` that are the same on all nodes.
    #[serde(default)]
    pub(crate) kubelet: Map<String, Value>,
    #[serde(default)]
    pub(crate) features: BuiltInComponentSettings,
    /// The ingress ports for HTTP and HTTPS, in that order.
    pub(crate) ingress_ports: Option<[u16; 2]>,
    #[serde(default, skip_serializing_if = "SettingOwners::is_empty")]
    pub(crate) owners: SettingOwners,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct BuiltInComponentSettings {
    pub(crate) disable: Vec<BuiltinComponent>,
    pub(crate) ingress_class: Vec<String>,
    pub(crate) virtual_ip: Option<IpAddr>,
    pub(crate) load_balancer_range: Option<(IpAddr, IpAddr)>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) gateway_api: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) load_balancer_on_nodes: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) dns_pods: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) ingress_trusted_proxies: Vec<IpNet>,
}

impl PublishedSettings {
    pub(crate) fn settings(&self) -> ResolvedSettings {
        let BuiltInComponentSettings {
            disable,
            ingress_class,
            virtual_ip,
            load_balancer_range,
            gateway_api,
            ingress_trusted_proxies,
            load_balancer_on_nodes,
            dns_pods,
        } = self.features.clone();

        let mut settings = ResolvedSettings {
            disable,
            ingress_class,
            gateway_api,
            virtual_ip,
            load_balancer_range,
            ingress_trusted_proxies,
            load_balancer_on_nodes,
            dns_pods,
            cluster_domain: self.domain.clone(),
            ..Default::default()
        };

        if let Some(ports) = self.ingress_ports {
            [settings.ingress_http_port, settings.ingress_https_port] = ports;
        }
        settings.pod_network =
            self.pod_network.as_ref().and_then(|mode| mode.parse().ok()).unwrap_or_default();
        settings.read_kubelet_fields(&self.kubelet);
        settings
    }

    pub(crate) fn ranges(&self) -> ResolvedCidrs {
        ResolvedCidrs {
            services: self.service_cidr,
            pods: self.cluster_cidr,
            load_balancers: self.load_balancer_cidr.unwrap_or(self.service_cidr),
            second_services: self.second_service_cidr,
            second_pods: self.second_cluster_cidr,
        }
    }

    /// Builds the `kubeadm-config` and `kubelet-config` ConfigMaps, with extra fields for the
    /// `ClusterConfiguration`.
    pub(crate) fn objects(&self, server: &str, first: &Value) -> [Value; 2] {
        let join_cidrs =
            |first, second| cidrs::comma_separated(&Vec::from_iter([first].into_iter().chain(second)));
        let networking = json!({"dnsDomain": self.domain, "podSubnet": join_cidrs(self.cluster_cidr, self.second_cluster_cidr),
            "serviceSubnet": join_cidrs(self.service_cidr, self.second_service_cidr)});
        let endpoint = server.trim_start_matches("https://");
        let mut cluster = json!({"apiVersion": "kubeadm.k8s.io/v1beta4", "kind": "ClusterConfiguration", "clusterName": "kubernetes",
            "controlPlaneEndpoint": endpoint, "networking": networking});
        for (key, value) in first.as_object().into_iter().flatten() {
            cluster[key] = value.clone();
        }

        // Enable `serverTLSBootstrap`, because only kubelet serving certificates from the cluster CA are trusted.
        let mut kubelet = json!({"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
            "authentication": {"anonymous": {"enabled": false}, "webhook": {"enabled": true},
                "x509": {"clientCAFile": "/etc/kubernetes/pki/ca.crt"}},
            "authorization": {"mode": "Webhook"}, "clusterDNS": self.dns, "clusterDomain": self.domain,
            "rotateCertificates": true, "serverTLSBootstrap": true, "staticPodPath": "/etc/kubernetes/manifests"});
        self.kubelet.iter().for_each(|(field, value)| kubelet[field] = value.clone());

        let map = |ConfigMapEntry { name, key }: ConfigMapEntry, content: &Value| {
            let text = serde_saphyr::to_string(content).unwrap_or_else(|_| content.to_string());
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "kube-system"},
                "data": {key: text}})
        };

        let mut first = map(CLUSTER, &cluster);
        let annotations = [
            (LOAD_BALANCER_CIDR, self.load_balancer_cidr.map(|range| range.to_string())),
            (OWNERS, Some(json!(self.owners).to_string())),
            (POD_NETWORK, self.pod_network.clone()),
            (FEATURES, Some(json!(self.features).to_string())),
            (INGRESS_PORTS, self.ingress_ports.map(|ports| json!(ports).to_string())),
        ];
        for (key, value) in annotations.into_iter().filter_map(|(key, value)| Some((key, value?))) {
            first["metadata"]["annotations"][key] = value.into();
        }

        [first, map(KUBELET, &kubelet)]
    }

    pub(crate) fn read(cluster: &DynamicObject, kubelet: &DynamicObject) -> Result<Self, Failure> {
        let content = |map: &DynamicObject, ConfigMapEntry { name, key }: ConfigMapEntry| {
            let text = map.data["data"][key].as_str().unwrap_or_default();
            kube_api_values::yaml::from_str::<Value>(text)
                .map_err(|error| format!("kube-system/{name}: {error}"))
        };

        let cluster_config = content(cluster, CLUSTER)?;
        let kubelet_config = content(kubelet, KUBELET)?;

        // A dual-stack cluster lists two comma-separated CIDRs.
        let nth = |name: &str, n| {
            cluster_config["networking"][name].as_str()?.split(',').nth(n)?.trim().parse::<IpNet>().ok()
        };
        let range =
            |name: &str| nth(name, 0).ok_or_else(|| format!("kube-system/{} names no {name}", CLUSTER.name));
        let annotation = |key: &str| cluster.metadata.annotations.as_ref()?.get(key);
        let dns = kubelet_config["clusterDNS"].as_array().into_iter().flatten();
        let cluster_domain =
            kubelet_config["clusterDomain"].as_str().and_then(|text| domain::parse(text).ok());

        let published = Self {
            cluster_cidr: range("podSubnet")?,
            service_cidr: range("serviceSubnet")?,
            second_cluster_cidr: nth("podSubnet", 1),
            second_service_cidr: nth("serviceSubnet", 1),
            load_balancer_cidr: annotation(LOAD_BALANCER_CIDR).and_then(|range| range.parse().ok()),
            dns: dns.filter_map(|ip| ip.as_str()?.parse().ok()).collect(),
            domain: cluster_domain.unwrap_or_else(|| domain::DEFAULT.into()),
            pod_network: annotation(POD_NETWORK).cloned(),
            kubelet: kubelet::FIELDS
                .into_iter()
                .filter_map(|name| Some((name.to_owned(), kubelet_config.get(name)?.clone())))
                .collect(),
            features: annotation(FEATURES)
                .map(|text| serde_json::from_str(text))
                .transpose()?
                .unwrap_or_default(),
            ingress_ports: annotation(INGRESS_PORTS).and_then(|text| serde_json::from_str(text).ok()),
            owners: annotation(OWNERS).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default(),
        };

        Ok(published
            .with_first_machine_as_owner(cluster_config["controlPlaneEndpoint"].as_str().unwrap_or_default()))
    }

    /// Makes the machine at `endpoint` the owner of all cluster-wide settings, if the ConfigMap comes from an
    /// earlier release that did not record which node set each setting.
    fn with_first_machine_as_owner(mut self, endpoint: &str) -> Self {
        if self.owners.is_empty() {
            let defaults = ResolvedSettings::default().values();
            let mut declared = self.settings().values();
            declared.retain(|name, value| defaults.get(name) != Some(value));
            self.owners.insert(format!("{LEGACY_OWNER_PREFIX}{endpoint}"), declared);
        }
        self
    }

    #[cfg(test)]
    pub(crate) fn example() -> Self {
        Self {
            cluster_cidr: "10.244.0.0/16".parse().unwrap(),
            service_cidr: "10.96.0.0/12".parse().unwrap(),
            second_cluster_cidr: "fd00:10:244::/56".parse().ok(),
            second_service_cidr: "fd00:10:96::/112".parse().ok(),
            load_balancer_cidr: Some("10.112.0.0/24".parse().unwrap()),
            dns: vec!["10.96.0.10".parse().unwrap()],
            domain: "cluster.local".into(),
            pod_network: Some("vxlan".into()),
            kubelet: Map::from_iter([("shutdownGracePeriod".into(), "30s".into())]),
            features: BuiltInComponentSettings {
                virtual_ip: "192.0.2.100".parse().ok(),
                ..BuiltInComponentSettings::default()
            },
            ingress_ports: Some([80, 0]),
            owners: [("one".to_owned(), Default::default())].into(),
        }
    }
}

/// Returns the Service, pod and load balancer CIDRs in the `kubeadm-config` ConfigMap, and the Service and
/// pod CIDRs of a secondary IP family.
pub(crate) fn published_ranges(map: Value) -> ([Option<IpNet>; 3], [Option<IpNet>; 2]) {
    let object = |value| serde_json::from_value(value).ok();
    let no_kubelet = object(json!({"data": {KUBELET.key: "{}"}}));
    let settings = object(map)
        .zip(no_kubelet)
        .and_then(|(cluster, kubelet)| PublishedSettings::read(&cluster, &kubelet).ok());

    settings
        .map(|read| {
            (
                [Some(read.service_cidr), Some(read.cluster_cidr), read.load_balancer_cidr],
                [read.second_service_cidr, read.second_cluster_cidr],
            )
        })
        .unwrap_or_default()
}

/// The cluster-wide settings that each control plane node's flags last set, by node name. Comparable to
/// `managedFields`.
pub(crate) type SettingOwners = BTreeMap<String, DeclaredSettings>;

pub(crate) fn cached(dir: &Path) -> Result<Option<PublishedSettings>, Failure> {
    json_file::read(&dir.join(CACHE_FILE))
}

/// Reads the settings from the store, or else from the cache. The cache of an in-memory store is from an earlier
/// cluster, and is ignored.
pub(crate) async fn read_latest(
    dir: &Path,
    kind: &StoreChoice,
    store: Option<&dyn kube_store::Store>,
) -> Result<Option<PublishedSettings>, Failure> {
    let in_store = match store {
        Some(store) => read_store(store).await?,
        None => None,
    };
    let cache = cached(dir)?.filter(|_| *kind != StoreChoice::Memory);
    Ok(in_store.or(cache))
}

async fn read_store(store: &dyn kube_store::Store) -> Result<Option<PublishedSettings>, Failure> {
    let read = async |name| {
        let map = peek(store, &format!("core/configmaps/kube-system/{name}")).await?;
        Ok::<_, Failure>(serde_json::from_value::<DynamicObject>(map).ok())
    };
    let maps = read(CLUSTER.name).await?.zip(read(KUBELET.name).await?);
    Ok(maps.and_then(|(cluster, kubelet)| PublishedSettings::read(&cluster, &kubelet).ok()))
}

pub(crate) fn save(dir: &Path, settings: &PublishedSettings) -> Result<(), Failure> {
    json_file::write(&dir.join(CACHE_FILE), settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(value: Value) -> DynamicObject {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn published_settings_round_trip_through_config_maps() {
        let written = PublishedSettings::example();
        let [cluster, kubelet] =
            written.objects("https://192.0.2.1:6443", &json!({"certificatesDir": "/d"})).map(object);
        assert_eq!(PublishedSettings::read(&cluster, &kubelet).unwrap(), written);
    }

    #[test]
    fn published_settings_parse_upstream_kubeadm_config_maps() {
        let cluster = "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\nnetworking:\n  dnsDomain: cluster.local\n  \
            podSubnet: 10.1.0.0/16,fd00::/64\n  serviceSubnet: 10.2.0.0/16\n";
        let kubelet = "kind: KubeletConfiguration\nclusterDNS:\n- 10.2.0.10\nclusterDomain: example.org\n";
        let cluster = object(json!({"data": {"ClusterConfiguration": cluster}}));
        let kubelet = object(json!({"data": {"kubelet": kubelet}}));
        let read = PublishedSettings::read(&cluster, &kubelet).unwrap();
        assert_eq!(
            (read.cluster_cidr.to_string(), read.domain.as_str()),
            ("10.1.0.0/16".into(), "example.org")
        );
        let error = PublishedSettings::read(&object(json!({})), &kubelet).unwrap_err().to_string();
        assert!(error.contains("kubeadm-config"), "{error}");
    }
}
