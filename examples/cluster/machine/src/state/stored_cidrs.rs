//! Reads the CIDRs of an existing cluster from its data directory, store or manifests.

use std::net::IpAddr;
use std::path::Path;

use ipnet::IpNet;
use kube_cluster_compose::Failure;
use kube_cluster_programs::json_file;
use kube_store::Store;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::settings;
use super::store::peek;
use crate::config::MachineConfig;
use crate::config::cidrs::SecondaryCidrs;

pub(crate) const FILE: &str = "ranges.json";

/// The contents of `ranges.json`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RangesFile {
    services: IpNet,
    pods: IpNet,
    load_balancers: IpNet,
    #[serde(default, skip_serializing_if = "is_single_stack")]
    second_family: SecondaryCidrs,
}

fn is_single_stack(second: &SecondaryCidrs) -> bool {
    *second == [None; 2]
}

impl From<&MachineConfig> for RangesFile {
    fn from(machine: &MachineConfig) -> Self {
        let [services, pods, load_balancers] = machine.cidrs().primary();
        Self { services, pods, load_balancers, second_family: machine.cidrs().secondary() }
    }
}

/// The known CIDRs of an existing cluster. The arrays are ordered Services, pods, load balancers.
#[derive(Debug, Default)]
pub(crate) struct StoredCidrs {
    pub(crate) ranges: [Option<IpNet>; 3],
    pub(crate) second: SecondaryCidrs,
    /// An address known to be in use, for validating a CIDR that was never recorded.
    pub(crate) in_use: [Option<IpAddr>; 3],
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

        match (Self::from_data_dir(dir)?, store) {
            _ if is_new => Ok(None),
            (Some(stored), _) => Ok(Some(stored)),
            (None, Some(store)) => Self::from_store(machine, store).await.map(Some),
            (None, None) => Ok(Some(Self::from_manifests(&dir.join("manifests")))),
        }
    }

    pub(crate) fn from_data_dir(dir: &Path) -> Result<Option<Self>, Failure> {
        Ok(json_file::read(&dir.join(FILE))?.map(
            |RangesFile { services, pods, load_balancers, second_family }| Self {
                ranges: [services, pods, load_balancers].map(Some),
                second: second_family,
                ..Self::default()
            },
        ))
    }

    /// Reads the CIDRs directly from the store, because data directories of format versions 1 and 2 have no
    /// `ranges.json`. The API server cannot be queried, since it needs the Service CIDR to start.
    async fn from_store(machine: &MachineConfig, store: &dyn Store) -> Result<Self, Failure> {
        let service = peek(store, "core/services/default/kubernetes").await?;
        let node = peek(store, &format!("core/nodes/{}", machine.node_name())).await?;
        let address = |text: &Value| text.as_str()?.split('/').next()?.parse().ok();

        let (mut ranges, second) =
            settings::published_ranges(peek(store, "core/configmaps/kube-system/kubeadm-config").await?);
        let recorded = peek(store, "networking.k8s.io/servicecidrs/kubernetes").await?;
        ranges[0] = ranges[0].or_else(|| recorded["spec"]["cidrs"][0].as_str()?.parse().ok());

        Ok(Self {
            ranges,
            second,
            in_use: [address(&service["spec"]["clusterIP"]), address(&node["spec"]["podCIDR"]), None],
        })
    }

    fn from_manifests(dir: &Path) -> Self {
        let range = |role: &str, flag: &str| {
            let manifest = std::fs::read_to_string(dir.join(role).with_extension("yaml")).ok()?;
            let (_, value) = manifest.split_once(flag)?;
            value.split(|c: char| !c.is_ascii_hexdigit() && !".:/".contains(c)).next()?.parse().ok()
        };

        let services = range("kube-apiserver", "--service-cluster-ip-range=");
        Self {
            ranges: [services, range("kube-controller-manager", "--cluster-cidr="), None],
            ..Self::default()
        }
    }
}
