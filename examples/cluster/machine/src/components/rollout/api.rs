//! Reads and writes the rollout's ConfigMap and the Nodes' reports.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ConfigMap, Node};
use kube::api::{DynamicObject, ListParams, Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use kube_cluster_compose::{CONTROL_PLANE_LABEL, Failure, objects};
use serde_json::json;

use crate::components::health::facts::NodeStatus;
use crate::components::health::observe::within;
use crate::components::health::{MachineHealth, Reason, checks};
use crate::state::rollout::{CONFIG_MAP, NodeFacts, NodeReport, Rollout};
use crate::state::settings::PublishedSettings;

const ANNOTATION: &str = "cluster.local/rollout";
const ROLLOUT_KEY: &str = "rollout";
const CHECK_KEY: &str = "binary-check";
const TIMEOUT: Duration = Duration::from_secs(10);
const PAGE_SIZE: u32 = 250;

/// The content of the ConfigMap.
#[derive(Default)]
pub(crate) struct StoredRollout {
    pub(crate) rollout: Option<Rollout>,
    /// The ID of a request that all machines check their installed binaries.
    pub(crate) binary_check: Option<String>,
    resource_version: Option<String>,
}

impl StoredRollout {
    pub(crate) fn running(&self) -> Option<&Rollout> {
        self.rollout.as_ref().filter(|rollout| rollout.is_running())
    }
}

/// A client whose requests have a timeout.
#[derive(Clone)]
pub(crate) struct RolloutApi(pub(crate) Client);

impl RolloutApi {
    pub(crate) async fn read(&self) -> Result<StoredRollout, Failure> {
        let Some(map) = bounded(self.maps().get_opt(CONFIG_MAP)).await? else {
            return Ok(StoredRollout::default());
        };

        let data = &map.data["data"];
        Ok(StoredRollout {
            // An unreadable rollout counts as none, so that the next one can replace it.
            rollout: data[ROLLOUT_KEY].as_str().and_then(|text| serde_json::from_str(text).ok()),
            binary_check: data[CHECK_KEY].as_str().map(str::to_owned),
            resource_version: map.resource_version(),
        })
    }

    /// Stores a rollout. Returns `false` if the ConfigMap has changed since it was `read`.
    pub(crate) async fn replace(&self, read: &StoredRollout, rollout: Rollout) -> Result<bool, Failure> {
        let text = serde_json::to_string(&Rollout { updated: Timestamp::now(), ..rollout })?;
        let metadata = json!({"name": CONFIG_MAP, "resourceVersion": read.resource_version});
        let map = json!({"metadata": metadata, "data": {ROLLOUT_KEY: text}});
        if read.resource_version.is_none() {
            return bounded(objects::create(&self.maps(), map)).await;
        }

        bounded(async {
            match self.maps().patch(CONFIG_MAP, &PatchParams::default(), &Patch::Merge(&map)).await {
                Ok(_) => Ok(true),
                Err(kube::Error::Api(status)) if status.code == http::StatusCode::CONFLICT => Ok(false),
                Err(error) => Err(error),
            }
        })
        .await
    }

    /// Requests a check of the installed binaries, or withdraws the request.
    pub(crate) async fn set_binary_check(&self, id: Option<&str>) -> Result<(), Failure> {
        let maps = self.maps();
        bounded(objects::ensure(&maps, json!({"metadata": {"name": CONFIG_MAP}}))).await?;

        let patch = Patch::Merge(json!({"data": {CHECK_KEY: id}}));
        bounded(maps.patch(CONFIG_MAP, &PatchParams::default(), &patch)).await.map(drop)
    }

    pub(crate) async fn nodes(&self) -> Result<Vec<NodeFacts>, Failure> {
        let mut params = ListParams::default().limit(PAGE_SIZE);
        let mut nodes = Vec::new();
        loop {
            let page = bounded(objects::all::<Node>(&self.0).list(&params)).await?;
            nodes.extend(page.iter().map(facts));

            params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
            if params.continue_token.is_none() {
                return Ok(nodes);
            }
        }
    }

    pub(super) async fn node(&self, name: &str) -> Result<NodeFacts, Failure> {
        Ok(facts(&bounded(objects::all::<Node>(&self.0).get(name)).await?))
    }

    pub(super) async fn report(&self, node: &str, report: &NodeReport) -> Result<(), Failure> {
        let patch =
            Patch::Merge(json!({"metadata": {"annotations": {ANNOTATION: serde_json::to_string(report)?}}}));
        bounded(objects::all::<Node>(&self.0).patch(node, &PatchParams::default(), &patch)).await.map(drop)
    }

    pub(super) async fn settings(&self) -> Result<PublishedSettings, Failure> {
        bounded(PublishedSettings::fetch(&self.0)).await
    }

    fn maps(&self) -> Api<DynamicObject> {
        objects::namespaced::<ConfigMap>(&self.0, "kube-system")
    }
}

/// Fails a request that takes longer than [`TIMEOUT`].
pub(super) fn bounded<T, E: Into<Failure>>(
    request: impl Future<Output = Result<T, E>>,
) -> impl Future<Output = Result<T, Failure>> {
    // Each async wrapper doubles the size of an unboxed future, which can overflow the stack of a debug build.
    let request = Box::pin(request);
    within(TIMEOUT, async { request.await.map_err(Into::into) })
}

fn facts(node: &DynamicObject) -> NodeFacts {
    let status = &node.data["status"];
    let reported = NodeStatus::read(status);
    let conditions = checks::node(status);

    let health = MachineHealth::of_node(&node.metadata);
    let report = current_report(node, health.as_ref());
    let announced = health.iter().flat_map(|health| &health.conditions);

    NodeFacts {
        name: node.name_any(),
        addresses: reported.ips().collect(),
        capacity: serde_json::from_value(status["capacity"].clone()).unwrap_or_default(),
        overrides: report.as_ref().map_or_default(|report| report.overrides.clone()),
        is_machine: health.is_some() || report.is_some(),
        is_control_plane: node.labels().contains_key(CONTROL_PLANE_LABEL),
        is_ready: !conditions.iter().any(|condition| condition.is(Reason::NodeNotReady)),
        is_silent: reported.is_unreachable(),
        faults: conditions.iter().chain(announced).map(|condition| condition.reason.clone()).collect(),
        report,
    }
}

/// Returns the report in a Node's annotation, unless it is unreadable or stale.
fn current_report(node: &DynamicObject, health: Option<&MachineHealth>) -> Option<NodeReport> {
    let text = node.annotations().get(ANNOTATION)?;
    let report: NodeReport = serde_json::from_str(text).ok()?;

    // A machine that goes back to a release without rollouts leaves its last report in place.
    if health.is_some_and(|health| health.build != report.build) {
        return None;
    }
    Some(report)
}
