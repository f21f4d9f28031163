//! Controllers in trouble whose work is outside of the API: in a cloud, and in folders.

use super::cluster::Server;
use super::survivors::make;
use super::trouble::{rest, survive};
use futures::FutureExt;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Service};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{Api, DeleteParams};
use kube_ctrl::ControllerManager;
use kube_ctrl::cloud::{self, CloudConfig, Instance, MemoryCloud};
use kube_ctrl::localpath::{LocalPathProvisioner, MemoryFolders, PROVISIONER};
use serde_json::json;
use std::sync::Arc;

/// Stands for all of them among the names of controllers.
pub(crate) const OUTSIDE: &str = "cloud and folders";

#[derive(Default)]
pub(crate) struct Outside {
    cloud: Arc<MemoryCloud>,
    folders: Arc<MemoryFolders>,
}

impl Outside {
    pub(crate) fn attach(&self, manager: ControllerManager) -> ControllerManager {
        let (mut config, folders) = (CloudConfig::default(), self.folders.clone());
        config.cluster_cidrs = vec!["10.244.0.0/16".parse().unwrap(), "fd00::/48".parse().unwrap()];
        cloud::attach(manager, self.cloud.clone(), &config)
            .with(move |informers| LocalPathProvisioner::new(informers, ["a".to_owned()], folders))
    }
}

#[tokio::test(start_paused = true)]
async fn a_cloud_with_both_families_survives() {
    survive(Server::Real, &[OUTSIDE], |cluster| {
        async move {
            let (cloud, mut instance) = (&cluster.outside.cloud, Instance::default());
            let (nodes, services) = (Api::<Node>::all(cluster.client.clone()), cluster.api::<Service>());
            instance.provider_id = "memory://a".into();
            cloud.start("a", instance);
            let taint =
                json!({"key": "node.cloudprovider.kubernetes.io/uninitialized", "effect": "NoSchedule"});
            let spec = json!({"podCIDR": "10.244.0.0/24", "podCIDRs": ["10.244.0.0/24", "fd00::/64"], "taints": [taint]});
            make::<Node>(&cluster, json!({"metadata": {"name": "a"}, "spec": spec})).await;
            cluster.until("two routes", || async { cloud.known_routes().len() == 2 }).await;
            let spec = json!({"type": "LoadBalancer", "ports": [{"port": 80}]});
            cluster.create::<Service>(json!({"metadata": {"name": "web"}, "spec": spec})).await;
            let address = || async { services.get("web").await.unwrap().status?.load_balancer?.ingress };
            cluster.until("an address", || async { address().await.is_some() }).await;
            rest().await;
            let told = format!("{:?} {:?}", nodes.get("a").await.unwrap().spec, cloud.balancers());
            services.delete("web", &DeleteParams::default()).await.unwrap();
            cloud.stop("a");
            cluster.until("no service", || async { services.get_opt("web").await.unwrap().is_none() }).await;
            cluster
                .until("nothing left", || async {
                    cloud.known_routes().is_empty() && cloud.balancers().is_empty()
                })
                .await;
            told
        }
        .boxed()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn folders_survive() {
    survive(Server::Real, &[OUTSIDE, "persistentvolume-binder-controller"], |cluster| {
        async move {
            let (folders, claims) = (&cluster.outside.folders, cluster.api::<PersistentVolumeClaim>());
            cluster.outside.cloud.start("a", Instance::default());
            cluster.create_node("a").await;
            make::<StorageClass>(&cluster, json!({"metadata": {"name": "local"}, "provisioner": PROVISIONER})).await;
            let metadata = json!({"name": "data", "annotations": {"volume.kubernetes.io/selected-node": "a"}});
            let spec = json!({"storageClassName": "local", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1"}}});
            cluster.create::<PersistentVolumeClaim>(json!({"metadata": metadata, "spec": spec})).await;
            let phase = || async { claims.get("data").await.unwrap().status?.phase };
            cluster.until("bound", || async { phase().await.as_deref() == Some("Bound") }).await;
            let made = folders.volumes().len();
            let unprotected = kube::api::Patch::Merge(json!({"metadata": {"finalizers": null}}));
            claims.patch("data", &Default::default(), &unprotected).await.unwrap();
            claims.delete("data", &DeleteParams::default()).await.unwrap();
            cluster.until("no folder", || async { folders.volumes().is_empty() }).await;
            made.to_string()
        }
        .boxed()
    })
    .await;
}
