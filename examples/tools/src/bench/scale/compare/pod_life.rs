//! A pod's whole life: a Deployment with a Service scales to one and back, and a node sends a kubelet's requests.

use std::rc::Rc;
use std::time::Duration;

use http::Method;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::meter::{Meter, SAMPLES};
use super::{NAMESPACE, STRATEGIC_MERGE};
use crate::scale::client::SimulatedClient;
use crate::scale::encoding::Encoding;
use crate::scale::objects::{self, PartialObject};
use crate::scale::reflector::{self, Reflector};
use crate::scale::{NodeLoad, load, pod_lifecycle};
use crate::{Failure, progress};

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const PODS_OF_NODE: &str = "/api/v1/pods?fieldSelector=spec.nodeName%3Dnode-0&";

/// A Deployment for each sample. All pods take a step before any takes the next.
pub(super) struct PodLife<'a> {
    meter: &'a Meter,
    kubelet: Rc<SimulatedClient>,
    _watch: JoinSet<()>,
}

impl<'a> PodLife<'a> {
    pub(super) async fn prepare(meter: &'a Meter) -> Result<Self, Failure> {
        let admin = &meter.admin;
        admin.wait_for(&format!("{NAMESPACE}/serviceaccounts/default"), |_| true).await?;
        admin.create("/api/v1/nodes", &objects::node(0)).await?;
        admin.wait_for("/api/v1/nodes/node-0", |node| node["spec"]["taints"][0].is_null()).await?;

        let tls = meter.cluster.identity("system:node:node-0", "system:nodes")?;
        let kubelet = SimulatedClient::new(0, tls, Encoding::Protobuf, Rc::default());
        let mut watch = JoinSet::new();
        watch.spawn_local(Reflector::new(&kubelet, PODS_OF_NODE).discard_events());

        for number in 0..SAMPLES {
            let name = format!("app{number}");
            admin.create(&format!("{NAMESPACE}/services"), &load::service(&name)).await?;
            admin.create(DEPLOYMENTS, &load::deployment(&name, 0, &load::template(&name, "first"))).await?;
        }
        Ok(Self { meter, kubelet, _watch: watch })
    }

    /// Returns the instructions for one pod.
    pub(super) async fn run(&self) -> Result<u64, Failure> {
        let create = self.scale(1).await?;
        let start = self.sync(|_| true).await?;

        let delete = self.scale(0).await?;
        let stop = self.sync(|pod| pod.metadata.deletion_timestamp.is_some()).await?;
        Ok(create + start + delete + stop)
    }

    async fn scale(&self, replicas: usize) -> Result<u64, Failure> {
        progress::set_detail(format_args!("scaling to {replicas}"));
        let patch = json!({"spec": {"replicas": replicas}});
        let scale = async |number| {
            let path = format!("{DEPLOYMENTS}/app{number}");
            self.meter.admin.call(Method::PATCH, &path, STRATEGIC_MERGE, patch.to_string()).await
        };
        self.meter.sample(scale).await
    }

    /// Sends the kubelet's requests, once all pods are bound and meet `condition`.
    async fn sync(&self, condition: fn(&PartialObject) -> bool) -> Result<u64, Failure> {
        let pods = self.wait_for_pods(condition).await;

        let mut instructions = 0;
        for request in pod_lifecycle::requests(NodeLoad::Kubelet, &pods[0], true) {
            progress::set_detail(format_args!("{request:?}"));
            let send = async |number: usize| {
                let ip = format!("10.0.1.{}", number + 2);
                let response = request.send(&self.kubelet, &pods[number], &ip).await;
                response.ok_or_else(|| "the kubelet's request was refused".into())
            };
            instructions += self.meter.sample(send).await?;
        }
        Ok(instructions)
    }

    async fn wait_for_pods(&self, condition: fn(&PartialObject) -> bool) -> Vec<PartialObject> {
        loop {
            let (pods, _) = reflector::list(&self.kubelet, PODS_OF_NODE).await;
            if pods.len() == SAMPLES && pods.iter().all(condition) {
                return pods;
            }
            sleep(Duration::from_secs(1)).await;
        }
    }
}
