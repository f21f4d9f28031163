//! The settings that every node needs, stored in kubeadm's format in the `kubeadm-config` and
//! `kubelet-config` ConfigMaps.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;

use ipnet::IpNet;
use kube::ResourceExt;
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

impl ConfigMapEntry {
    /// Builds the ConfigMap that holds `document`.
    fn config_map(self, document: &Value) -> Value {
        let Self { name, key } = self;
        // JSON is valid YAML too.
        let text = serde_saphyr::to_string(document).unwrap_or_else(|_| document.to_string());
        json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": name, "namespace": "kube-system"},
            "data": {key: text},
        })
    }

    fn parse(self, config_map: &DynamicObject) -> Result<Value, Failure> {
        let text = config_map.data["data"][self.key].as_str().unwrap_or_default();
        kube_api_values::yaml::from_str::<Value>(text)
            .map_err(|error| format!("kube-system/{}: {error}", self.name).into())
    }

    /// Reads the ConfigMap from a store that no API server has opened.
    async fn peek_in(self, store: &dyn kube_store::Store) -> Result<Option<DynamicObject>, Failure> {
        let config_map = peek(store, &format!("core/configmaps/kube-system/{}", self.name)).await?;
        // A missing or encrypted object is null, which does not deserialize.
        Ok(serde_json::from_value(config_map).ok())
    }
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
    pub(crate) fn objects(&self, server: &str, extra_fields: &Value) -> [Value; 2] {
        let mut cluster = CLUSTER.config_map(&self.cluster_configuration(server, extra_fields));
        cluster["metadata"]["annotations"] = self.annotations();
        [cluster, KUBELET.config_map(&self.kubelet_configuration())]
    }

    fn cluster_configuration(&self, server: &str, extra_fields: &Value) -> Value {
        let mut configuration = json!({
            "apiVersion": "kubeadm.k8s.io/v1beta4",
            "kind": "ClusterConfiguration",
            "clusterName": "kubernetes",
            "controlPlaneEndpoint": server.trim_start_matches("https://"),
            "networking": {
                "dnsDomain": self.domain,
                "podSubnet": format_subnets(self.cluster_cidr, self.second_cluster_cidr),
                "serviceSubnet": format_subnets(self.service_cidr, self.second_service_cidr),
            },
        });

        if let Some(fields) = extra_fields.as_object() {
            for (field, value) in fields {
                configuration[field] = value.clone();
            }
        }
        configuration
    }

    fn kubelet_configuration(&self) -> Value {
        // Enable `serverTLSBootstrap`, because only kubelet serving certificates from the cluster CA are trusted.
        let mut configuration = json!({
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "authentication": {
                "anonymous": {"enabled": false},
                "webhook": {"enabled": true},
                "x509": {"clientCAFile": "/etc/kubernetes/pki/ca.crt"},
            },
            "authorization": {"mode": "Webhook"},
            "clusterDNS": self.dns,
            "clusterDomain": self.domain,
            "rotateCertificates": true,
            "serverTLSBootstrap": true,
            "staticPodPath": "/etc/kubernetes/manifests",
        });

        for (field, value) in &self.kubelet {
            configuration[field] = value.clone();
        }
        configuration
    }

    fn annotations(&self) -> Value {
        let mut annotations = json!({});
        if let Some(cidr) = self.load_balancer_cidr {
            annotations[LOAD_BALANCER_CIDR] = cidr.to_string().into();
        }
        annotations[OWNERS] = json!(self.owners).to_string().into();
        if let Some(mode) = &self.pod_network {
            annotations[POD_NETWORK] = mode.as_str().into();
        }
        annotations[FEATURES] = json!(self.features).to_string().into();
        if let Some(ports) = self.ingress_ports {
            annotations[INGRESS_PORTS] = json!(ports).to_string().into();
        }
        annotations
    }

    /// Parses the `kubeadm-config` and `kubelet-config` ConfigMaps.
    ///
    /// Fails if a document, a primary CIDR or the features are malformed. Any other malformed value counts as unset.
    pub(crate) fn read(cluster: &DynamicObject, kubelet: &DynamicObject) -> Result<Self, Failure> {
        let cluster_config = CLUSTER.parse(cluster)?;
        let kubelet_config = KUBELET.parse(kubelet)?;
        let (cluster_cidr, second_cluster_cidr) = parse_subnets(&cluster_config, "podSubnet")?;
        let (service_cidr, second_service_cidr) = parse_subnets(&cluster_config, "serviceSubnet")?;

        let dns = kubelet_config["clusterDNS"].as_array().into_iter().flatten();
        let cluster_domain =
            kubelet_config["clusterDomain"].as_str().and_then(|text| domain::parse(text).ok());

        let mut shared_fields = Map::new();
        for name in kubelet::FIELDS {
            if let Some(value) = kubelet_config.get(name) {
                shared_fields.insert(name.to_owned(), value.clone());
            }
        }

        let annotations = cluster.annotations();
        let features = match annotations.get(FEATURES) {
            Some(text) => serde_json::from_str(text)?,
            None => BuiltInComponentSettings::default(),
        };

        let published = Self {
            cluster_cidr,
            service_cidr,
            second_cluster_cidr,
            second_service_cidr,
            load_balancer_cidr: annotations.get(LOAD_BALANCER_CIDR).and_then(|range| range.parse().ok()),
            dns: dns.filter_map(|ip| ip.as_str()?.parse().ok()).collect(),
            domain: cluster_domain.unwrap_or_else(|| domain::DEFAULT.into()),
            pod_network: annotations.get(POD_NETWORK).cloned(),
            kubelet: shared_fields,
            features,
            ingress_ports: annotations.get(INGRESS_PORTS).and_then(|text| serde_json::from_str(text).ok()),
            owners: annotations
                .get(OWNERS)
                .and_then(|text| serde_json::from_str(text).ok())
                .unwrap_or_default(),
        };

        let endpoint = cluster_config["controlPlaneEndpoint"].as_str().unwrap_or_default();
        Ok(published.with_first_machine_as_owner(endpoint))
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

fn format_subnets(primary: IpNet, secondary: Option<IpNet>) -> String {
    match secondary {
        Some(secondary) => cidrs::comma_separated(&[primary, secondary]),
        None => cidrs::comma_separated(&[primary]),
    }
}

/// Parses a field of `networking`, in which a dual-stack cluster lists two comma-separated CIDRs.
fn parse_subnets(cluster_config: &Value, field: &str) -> Result<(IpNet, Option<IpNet>), Failure> {
    let text = cluster_config["networking"][field].as_str().unwrap_or_default();
    let mut subnets = text.split(',').map(|subnet| subnet.trim().parse::<IpNet>());

    let Some(Ok(primary)) = subnets.next() else {
        return Err(format!("kube-system/{} names no {field}", CLUSTER.name).into());
    };
    Ok((primary, subnets.next().and_then(Result::ok)))
}

/// Reads the settings in the `kubeadm-config` ConfigMap alone. Those of the kubelet get their defaults.
pub(super) fn from_kubeadm_config(config_map: Value) -> Option<PublishedSettings> {
    let cluster: DynamicObject = serde_json::from_value(config_map).ok()?;
    let empty_kubelet: DynamicObject = serde_json::from_value(json!({"data": {KUBELET.key: "{}"}})).ok()?;
    PublishedSettings::read(&cluster, &empty_kubelet).ok()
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
    let cache = cached(dir)?;
    if *kind == StoreChoice::Memory {
        return Ok(in_store);
    }
    Ok(in_store.or(cache))
}

/// Returns `None` unless the store has both ConfigMaps, and they are valid.
async fn read_store(store: &dyn kube_store::Store) -> Result<Option<PublishedSettings>, Failure> {
    let cluster = CLUSTER.peek_in(store).await?;
    let kubelet = KUBELET.peek_in(store).await?;

    let (Some(cluster), Some(kubelet)) = (cluster, kubelet) else { return Ok(None) };
    match PublishedSettings::read(&cluster, &kubelet) {
        Ok(settings) => Ok(Some(settings)),
        Err(error) => {
            tracing::debug!(%error, "ignoring the settings in the store, because they are malformed");
            Ok(None)
        }
    }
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
