//! Asks the kubelets whether they have the data of the bound local volumes.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use futures::{StreamExt, stream};
use kube::api::DynamicObject;
use kube::{Client, ResourceExt};
use serde::Deserialize;
use serde_json::json;
use tokio::time::sleep;

use crate::components::health::observe;
use crate::procedures::admin::volume::{HOSTNAME, VolumeInfo, is_built_in, pinned_host};

const CONCURRENT_REQUESTS: usize = 16;
/// The time for all requests together. A volume without an answer is not reported.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A bound volume whose data one node should have.
struct LocalVolume {
    name: String,
    claim: String,
    node: String,
    path: String,
    is_built_in: bool,
}

/// A kubelet's answer about a volume.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct InspectedVolume {
    /// Set if the node has a built-in volume of this name, possibly at another path than the recorded one.
    bytes: Option<u64>,
    /// `None` if the kubelet cannot tell, like that of an earlier release.
    recorded_exists: Option<bool>,
}

impl LocalVolume {
    fn on_one_of(nodes: &[&DynamicObject], volume: &DynamicObject) -> Option<Self> {
        let name = volume.name_any();
        let volume = json!(volume);
        let is_built_in = is_built_in(&volume);
        if volume["status"]["phase"] != "Bound" || !(is_built_in || volume["spec"]["local"].is_object()) {
            return None;
        }

        let host = pinned_host(&volume)?;
        let node = nodes.iter().find(|node| node.labels().get(HOSTNAME).is_some_and(|own| own == host))?;
        let VolumeInfo { claim, location, .. } = VolumeInfo::new(&name, &volume);
        Some(Self { name, claim: claim?, node: node.name_any(), path: location, is_built_in })
    }

    /// Returns the volume if its kubelet says that the data is missing.
    async fn if_missing(self, client: &Client) -> Option<Self> {
        let Self { name, node, path, .. } = &self;
        let recorded = kube_api_values::url::escape(path);
        let url = format!("/api/v1/nodes/{node}/proxy/volumes/{name}?recorded={recorded}");
        let answer = observe::get(client, &url).await.ok()?;
        let answer: InspectedVolume = serde_json::from_slice(&answer).ok()?;

        let has_moved = self.is_built_in && answer.bytes.is_some();
        if has_moved || answer.recorded_exists != Some(false) {
            return None;
        }
        Some(self)
    }
}

/// Describes each bound volume on one of `nodes` whose data is gone, by node.
pub(super) async fn missing(
    client: &Client,
    volumes: &[DynamicObject],
    nodes: &[&DynamicObject],
) -> BTreeMap<String, Vec<String>> {
    let mut checks = Vec::new();
    for volume in volumes {
        if let Some(volume) = LocalVolume::on_one_of(nodes, volume) {
            checks.push(volume.if_missing(client));
        }
    }

    let mut answers =
        pin!(stream::iter(checks).buffer_unordered(CONCURRENT_REQUESTS).take_until(sleep(TIMEOUT)));
    let mut causes = BTreeMap::<_, Vec<_>>::new();
    while let Some(answer) = answers.next().await {
        if let Some(LocalVolume { claim, node, path, .. }) = answer {
            causes
                .entry(node)
                .or_default()
                .push(format!("{path}, the volume of the claim {claim}, does not exist"));
        }
    }

    for of_node in causes.values_mut() {
        of_node.sort();
    }
    causes
}

#[cfg(test)]
mod tests {
    use kube::client::Body;
    use kube_ctrl::localpath::PROVISIONER;

    use super::*;

    /// A volume's name says what its kubelet answers.
    fn client() -> Client {
        let answer = async |request: http::Request<Body>| {
            let body = match request.uri().path().trim_prefix("/api/v1/nodes/one/proxy/volumes/") {
                "present" => json!({"recordedExists": true}),
                "gone" => json!({"recordedExists": false}),
                "moved" => json!({"bytes": 0, "recordedExists": false}),
                "earlier-release" => json!({"path": "/v"}),
                _ => std::future::pending().await,
            };
            Ok::<_, !>(http::Response::new(Body::from(body.to_string().into_bytes())))
        };
        Client::new(tower::service_fn(answer), "default")
    }

    fn volume(name: &str, provisioner: &str, phase: &str) -> DynamicObject {
        let term = json!({"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": ["host"]}]});
        let spec = json!({"claimRef": {"namespace": "shop", "name": "data"}, "local": {"path": "/v"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}});
        let metadata = json!({"name": name, "annotations": {"pv.kubernetes.io/provisioned-by": provisioner}});
        serde_json::from_value(json!({"metadata": metadata, "spec": spec, "status": {"phase": phase}}))
            .unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn status_names_volume_only_if_its_kubelet_finds_no_data() {
        let node = json!({"metadata": {"name": "one", "labels": {HOSTNAME: "host"}}});
        let node: DynamicObject = serde_json::from_value(node).unwrap();

        for (name, provisioner, phase, is_missing) in [
            ("gone", PROVISIONER, "Bound", true),
            ("gone", "", "Bound", true),
            ("gone", PROVISIONER, "Released", false),
            ("present", PROVISIONER, "Bound", false),
            ("moved", PROVISIONER, "Bound", false),
            ("moved", "", "Bound", true),
            ("earlier-release", PROVISIONER, "Bound", false),
        ] {
            let volumes = [volume("hangs", "", "Bound"), volume(name, provisioner, phase)];
            let causes = missing(&client(), &volumes, &[&node]).await;

            let cause = "/v, the volume of the claim shop/data, does not exist";
            let expected = if is_missing { json!({"one": [cause]}) } else { json!({}) };
            assert_eq!(json!(causes), expected, "{name} {provisioner} {phase}");
        }
    }
}
