//! What a cluster that exists knows of its ranges.

use std::net::IpAddr;
use std::path::Path;

use ipnet::IpNet;
use kube_cluster_compose::Failure;
use kube_cluster_programs::json_file;
use kube_store::Store;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::second;
use super::second::Second;
use crate::maintenance::store::peek;
use crate::{MachineConfig, settings};

pub(super) const FILE: &str = "ranges.json";

/// The content of that file.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Record {
    services: IpNet,
    pods: IpNet,
    load_balancers: IpNet,
    #[serde(default, skip_serializing_if = "is_single_stack")]
    second_family: Second,
}

fn is_single_stack(second: &Second) -> bool {
    *second == [None; 2]
}

impl From<&MachineConfig> for Record {
    fn from(machine: &MachineConfig) -> Self {
        let [services, pods, load_balancers] = super::of(machine);
        Self { services, pods, load_balancers, second_family: second::of(machine) }
    }
}

/// For Services, pods and load balancers.
#[derive(Debug, Default)]
pub(super) struct Stored {
    pub(super) ranges: [Option<IpNet>; 3],
    pub(super) second: Second,
    /// An address that is in use, where the range was not written down.
    pub(super) in_use: [Option<IpAddr>; 3],
}

impl Stored {
    /// `None` for a cluster that has never run.
    pub(super) async fn read(
        machine: &MachineConfig,
        store: Option<&dyn Store>,
    ) -> Result<Option<Self>, Failure> {
        let dir = &machine.data_dir;
        let is_new = match store {
            Some(store) => kube_api::peek(store, "/registry/core/namespaces/default".into()).await?.is_none(),
            None => dir.join("store").read_dir().map_or(true, |mut entries| entries.next().is_none()),
        };
        match (Self::in_folder(dir)?, store) {
            _ if is_new => Ok(None),
            (Some(stored), _) => Ok(Some(stored)),
            (None, Some(store)) => Self::in_store(machine, store).await.map(Some),
            (None, None) => Ok(Some(Self::in_manifests(&dir.join("manifests")))),
        }
    }

    pub(super) fn in_folder(dir: &Path) -> Result<Option<Self>, Failure> {
        Ok(json_file::read(&dir.join(FILE))?.map(
            |Record { services, pods, load_balancers, second_family }| Self {
                ranges: [services, pods, load_balancers].map(Some),
                second: second_family,
                ..Self::default()
            },
        ))
    }

    /// Data folders of format versions 1 and 2 have no such file. The API server cannot be asked: it needs the Service range to start.
    async fn in_store(machine: &MachineConfig, store: &dyn Store) -> Result<Self, Failure> {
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

    fn in_manifests(folder: &Path) -> Self {
        let range = |role: &str, flag: &str| {
            let manifest = std::fs::read_to_string(folder.join(role).with_extension("yaml")).ok()?;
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
