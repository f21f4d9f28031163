//! Fault injection tests for controllers that manage external state: a cloud provider and local volume directories.

use super::cluster::ApiServerVariant;
use super::faults::{assert_converges_under_faults, settle};
use super::survivors::create_cluster_scoped;
use futures::FutureExt;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Service};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{Api, DeleteParams};
use kube_ctrl::ControllerManager;
use kube_ctrl::cloud::{self, CloudConfig, Instance, MemoryCloud};
use kube_ctrl::localpath::{LocalPathProvisioner, MemoryFolders, PROVISIONER};
use serde_json::json;
use std::sync::Arc;

/// A pseudo controller name that selects the cloud controllers and the local path provisioner.
pub(crate) const EXTERNAL_CONTROLLERS: &str = "cloud and folders";

#[derive(Default)]
pub(crate) struct FakeCloudAndVolumes {
    cloud: Arc<MemoryCloud>,
    volume_dirs: Arc<MemoryFolders>,
}

impl FakeCloudAndVolumes {
    pub(crate) fn attach(&self, manager: ControllerManager) -> ControllerManager {
        let mut config = CloudConfig::default();
        let volume_dirs = self.volume_dirs.clone();
        config.cluster_cidrs = vec!["10.244.0.0/16".parse().unwrap(), "fd00::/48".parse().unwrap()];
        cloud::attach(manager, self.cloud.clone(), &config)
            .with(move |informers| LocalPathProvisioner::new(informers, ["a".to_owned()], volume_dirs))
    }
}

#[tokio::test(start_paused = true)]
async fn dual_stack_cloud_controllers_converge_under_fault_injection() {
    assert_converges_under_faults(ApiServerVariant::Real, &[EXTERNAL_CONTROLLERS], |cluster| {
        async move {
            let cloud = &cluster.outside.cloud;
            let mut instance = Instance::default();
            let nodes = Api::<Node>::all(cluster.client.clone());
            let services = cluster.api::<Service>();
            instance.provider_id = "memory://a".into();
            cloud.start("a", instance);
            let taint =
                json!({"key": "node.cloudprovider.kubernetes.io/uninitialized", "effect": "NoSchedule"});
            let spec = json!({"podCIDR": "10.244.0.0/24", "podCIDRs": ["10.244.0.0/24", "fd00::/64"], "taints": [taint]});
            create_cluster_scoped::<Node>(&cluster, json!({"metadata": {"name": "a"}, "spec": spec})).await;
            cluster.wait_until("two routes", || async { cloud.known_routes().len() == 2 }).await;
            let spec = json!({"type": "LoadBalancer", "ports": [{"port": 80}]});
            cluster.create::<Service>(json!({"metadata": {"name": "web"}, "spec": spec})).await;
            let address = || async { services.get("web").await.unwrap().status?.load_balancer?.ingress };
            cluster.wait_until("an address", || async { address().await.is_some() }).await;
            settle().await;
            let summary = format!("{:?} {:?}", nodes.get("a").await.unwrap().spec, cloud.balancers());
            services.delete("web", &DeleteParams::default()).await.unwrap();
            cloud.stop("a");
            cluster.wait_until("no service", || async { services.get_opt("web").await.unwrap().is_none() }).await;
            cluster
                .wait_until("nothing left", || async {
                    cloud.known_routes().is_empty() && cloud.balancers().is_empty()
                })
                .await;
            summary
        }
        .boxed()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn local_path_provisioner_converges_under_fault_injection() {
    assert_converges_under_faults(ApiServerVariant::Real, &[EXTERNAL_CONTROLLERS, "persistentvolume-binder-controller"], |cluster| {
        async move {
            let volume_dirs = &cluster.outside.volume_dirs;
            let claims = cluster.api::<PersistentVolumeClaim>();
            cluster.outside.cloud.start("a", Instance::default());
            cluster.create_node("a").await;
            create_cluster_scoped::<StorageClass>(&cluster, json!({"metadata": {"name": "local"}, "provisioner": PROVISIONER})).await;
            let metadata = json!({"name": "data", "annotations": {"volume.kubernetes.io/selected-node": "a"}});
            let spec = json!({"storageClassName": "local", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1"}}});
            cluster.create::<PersistentVolumeClaim>(json!({"metadata": metadata, "spec": spec})).await;
            let phase = || async { claims.get("data").await.unwrap().status?.phase };
            cluster.wait_until("bound", || async { phase().await.as_deref() == Some("Bound") }).await;
            let provisioned = volume_dirs.volumes().len();
            let unprotected = kube::api::Patch::Merge(json!({"metadata": {"finalizers": null}}));
            claims.patch("data", &Default::default(), &unprotected).await.unwrap();
            claims.delete("data", &DeleteParams::default()).await.unwrap();
            cluster.wait_until("no folder", || async { volume_dirs.volumes().is_empty() }).await;
            provisioned.to_string()
        }
        .boxed()
    })
    .await;
}
