//! Reads the CIDRs of an existing cluster from its data directory, store or manifests.

use std::net::IpAddr;
use std::path::Path;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::{NodeSpec, ServiceSpec};
use k8s_openapi::api::networking::v1::ServiceCIDRSpec;
use kube_cluster_compose::Failure;
use kube_cluster_programs::json_file;
use kube_store::Store;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::settings;
use super::store::peek;
use crate::config::MachineConfig;
use crate::config::cidrs::{PerCidrKind, SecondaryCidrs};

pub(crate) const FILE: &str = "ranges.json";

/// The contents of `ranges.json`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RangesFile {
    services: IpNet,
    pods: IpNet,
    load_balancers: IpNet,
    /// The Service and pod CIDRs of the secondary IP family, which the file stores as an array in that order.
    #[serde(default, skip_serializing_if = "is_single_stack")]
    second_family: [Option<IpNet>; 2],
}

fn is_single_stack(second: &[Option<IpNet>; 2]) -> bool {
    *second == [None; 2]
}

impl From<&MachineConfig> for RangesFile {
    fn from(machine: &MachineConfig) -> Self {
        let cidrs = machine.cidrs();
        Self {
            services: cidrs.services,
            pods: cidrs.pods,
            load_balancers: cidrs.load_balancers,
            second_family: [cidrs.second_services, cidrs.second_pods],
        }
    }
}

/// The known CIDRs of an existing cluster.
#[derive(Debug, Default)]
pub(crate) struct StoredCidrs {
    pub(crate) ranges: PerCidrKind<Option<IpNet>>,
    pub(crate) second: SecondaryCidrs,
    /// An address known to be in use, for validating a CIDR that was never recorded.
    pub(crate) in_use: PerCidrKind<Option<IpAddr>>,
}

impl StoredCidrs {
    /// Reads the stored CIDRs. Returns `None` for a cluster that has never run.
    pub(crate) async fn read(
        machine: &MachineConfig,
        store: Option<&dyn Store>,
    ) -> Result<Option<Self>, Failure> {
        let dir = &machine.data_dir;
        let is_new = match store {
            Some(store) => kube_api_storage::stock::peek(store, "/registry/core/namespaces/default".into())
                .await?
                .is_none(),
            None => dir.join("store").read_dir().map_or(true, |mut entries| entries.next().is_none()),
        };

        let recorded = Self::from_data_dir(dir)?;
        if is_new {
            return Ok(None);
        }
        if recorded.is_some() {
            return Ok(recorded);
        }

        match store {
            Some(store) => Self::from_store(machine, store).await.map(Some),
            None => Ok(Some(Self::from_manifests(&dir.join("manifests")))),
        }
    }

    pub(crate) fn from_data_dir(dir: &Path) -> Result<Option<Self>, Failure> {
        let Some(file) = json_file::read::<RangesFile>(&dir.join(FILE))? else { return Ok(None) };
        let [second_services, second_pods] = file.second_family;

        Ok(Some(Self {
            ranges: PerCidrKind {
                services: Some(file.services),
                pods: Some(file.pods),
                load_balancers: Some(file.load_balancers),
            },
            second: SecondaryCidrs { services: second_services, pods: second_pods },
            ..Self::default()
        }))
    }

    /// Reads the CIDRs directly from the store, because data directories of format versions 1 and 2 have no
    /// `ranges.json`. The API server cannot be queried, since it needs the Service CIDR to start.
    async fn from_store(machine: &MachineConfig, store: &dyn Store) -> Result<Self, Failure> {
        let service: ServiceSpec = peek_spec(store, "core/services/default/kubernetes").await?;
        let node: NodeSpec = peek_spec(store, &format!("core/nodes/{}", machine.node_name())).await?;
        let kubeadm_config = peek(store, "core/configmaps/kube-system/kubeadm-config").await?;
        let service_cidr: ServiceCIDRSpec =
            peek_spec(store, "networking.k8s.io/servicecidrs/kubernetes").await?;

        let in_use = PerCidrKind {
            services: service.cluster_ip.as_deref().and_then(address_in),
            pods: node.pod_cidr.as_deref().and_then(address_in),
            load_balancers: None,
        };
        let Some(published) = settings::from_kubeadm_config(kubeadm_config) else {
            let cidrs = service_cidr.cidrs.unwrap_or_default();
            let services = cidrs.first().and_then(|cidr| cidr.parse().ok());
            let ranges = PerCidrKind { services, pods: None, load_balancers: None };
            return Ok(Self { ranges, in_use, ..Self::default() });
        };

        Ok(Self {
            ranges: PerCidrKind {
                services: Some(published.service_cidr),
                pods: Some(published.cluster_cidr),
                load_balancers: published.load_balancer_cidr,
            },
            second: SecondaryCidrs {
                services: published.second_service_cidr,
                pods: published.second_cluster_cidr,
            },
            in_use,
        })
    }

    fn from_manifests(dir: &Path) -> Self {
        let services = cidr_in_manifest(&dir.join("kube-apiserver.yaml"), "--service-cluster-ip-range=");
        let pods = cidr_in_manifest(&dir.join("kube-controller-manager.yaml"), "--cluster-cidr=");
        Self { ranges: PerCidrKind { services, pods, load_balancers: None }, ..Self::default() }
    }
}

/// Reads the spec of a stored object. That of a missing or encrypted object is empty.
async fn peek_spec<S: DeserializeOwned + Default>(store: &dyn Store, path: &str) -> Result<S, Failure> {
    let object = peek(store, path).await?;
    Ok(S::deserialize(&object["spec"]).unwrap_or_default())
}

/// Parses an IP address, or the address part of a CIDR.
fn address_in(text: &str) -> Option<IpAddr> {
    text.split('/').next()?.parse().ok()
}

/// Returns the first CIDR after `flag` in a static pod's manifest.
fn cidr_in_manifest(path: &Path, flag: &str) -> Option<IpNet> {
    let manifest = std::fs::read_to_string(path).ok()?;
    let (_, rest) = manifest.split_once(flag)?;
    let cidr = rest.split(|c: char| !c.is_ascii_hexdigit() && !".:/".contains(c)).next()?;
    cidr.parse().ok()
}
