//! Reads the health that each machine of a `cluster` reports about itself.

use std::time::Duration;

use futures::{StreamExt, stream};
use k8s_openapi::api::core::v1::Node;
use kube::Client;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::diagnosis::object::{Conditions, DecodeError, Metadata, SpecAndStatus, decode_typed};
use crate::error::Result;
use crate::target::{ResourceRef, fetch_as};

/// The annotation in which a machine stores its report on its Node.
const ANNOTATION: &str = "cluster.local/health";
const CONTROL_PLANE_LABEL: &str = "node-role.kubernetes.io/control-plane";
/// The most machines that are asked directly. The control plane and the oldest nodes come first.
const MAX_ASKED: usize = 20;
const TIMEOUT: Duration = Duration::from_secs(3);
const PRESSURES: [&str; 3] = ["DiskPressure", "MemoryPressure", "PIDPressure"];

/// A machine's report on its own health.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Report {
    build: String,
    conditions: Vec<Problem>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct Problem {
    part: String,
    severity: String,
    reason: String,
    cause: String,
    remedy: String,
    since: String,
}

/// A row of the page's table of machines.
#[derive(Default, Serialize)]
pub(super) struct Machine {
    name: String,
    /// `None` if the machine has no report, as in a stock cluster.
    source: Option<ReportSource>,
    build: String,
    kubelet: String,
    problems: Vec<Problem>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
enum ReportSource {
    Live,
    Stored,
}

/// Returns each node's build and current problems.
pub(super) async fn machines(client: &Client) -> Result<Vec<Machine>> {
    let mut nodes = Vec::new();
    let mut undecodable = Vec::new();
    ResourceRef::of::<Node>()
        .each(client, |json: Value| match decode_typed::<Node>(&json) {
            Ok(node) => nodes.push(without_images(node)),
            Err(error) => undecodable.push(describe_undecodable(&error)),
        })
        .await?;
    nodes.sort_by_key(|node| (node.label(CONTROL_PLANE_LABEL).is_none(), node.created()));

    let mut machines: Vec<Machine> = stream::iter(nodes)
        .enumerate()
        .map(|(rank, node)| read_machine(client, rank, node))
        .buffered(MAX_ASKED)
        .collect()
        .await;
    machines.append(&mut undecodable);
    Ok(machines)
}

/// Drops the list of images, which is most of a Node's memory.
fn without_images(mut node: Node) -> Node {
    if let Some(status) = &mut node.status {
        status.images = None;
    }
    node
}

async fn read_machine(client: &Client, rank: usize, node: Node) -> Machine {
    // A node without a stored report is not one of ours, and does not serve a live one.
    let is_asked = rank < MAX_ASKED && stored_report(&node).is_some();
    let live = if is_asked { live_report(client, node.name()).await } else { None };
    describe(&node, live)
}

/// Asks the machine itself, since its annotation goes stale when the store refuses writes. On any failure, the stored
/// report is shown instead.
async fn live_report(client: &Client, node: &str) -> Option<Report> {
    let mut request = ResourceRef::of::<Node>().named("", node).request("proxy", &[]).ok()?;
    let path = format!("{}/healthz/machine", request.uri().path());
    *request.uri_mut() = path.parse().ok()?;
    tokio::time::timeout(TIMEOUT, fetch_as(client, request)).await.ok()?.ok()
}

/// Returns `None` if the annotation is absent or malformed.
fn stored_report(node: &Node) -> Option<Report> {
    serde_json::from_str(node.annotation(ANNOTATION)?).ok()
}

fn describe(node: &Node, live: Option<Report>) -> Machine {
    let mut machine = Machine {
        name: node.name().to_owned(),
        kubelet: node.status().node_info.as_ref().map_or_default(|info| info.kubelet_version.clone()),
        ..Machine::default()
    };

    // A machine that is down cannot report that itself.
    if !node.is_true("Ready") {
        machine.problems.push(condition_problem(node, "Ready", "NotReady"));
    }

    let source = if live.is_some() { ReportSource::Live } else { ReportSource::Stored };
    if let Some(report) = live.or_else(|| stored_report(node)) {
        machine.source = Some(source);
        machine.build = report.build;
        machine.problems.extend(report.conditions);
    } else {
        for pressure in PRESSURES.into_iter().filter(|pressure| node.is_true(pressure)) {
            machine.problems.push(condition_problem(node, pressure, pressure));
        }
    }
    machine
}

/// Presents one of the Node's conditions as a problem.
fn condition_problem(node: &Node, condition_type: &str, reason: &str) -> Problem {
    let condition = node.condition(condition_type).unwrap_or_default();
    Problem {
        part: "node".into(),
        severity: "error".into(),
        reason: reason.into(),
        cause: condition.explanation().into(),
        remedy: String::new(),
        since: condition.last_transition_time.map_or_default(|time| time.0.to_string()),
    }
}

fn describe_undecodable(error: &DecodeError) -> Machine {
    let problem = Problem {
        part: "node".into(),
        severity: "warning".into(),
        reason: "Undecodable".into(),
        cause: error.to_string(),
        ..Problem::default()
    };
    Machine { name: error.object.name.clone(), problems: vec![problem], ..Machine::default() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn machine_health_prefers_live_report_and_adds_node_conditions() {
        let report = |reason: &str| json!({"build": "1", "conditions": [{"reason": reason}]}).to_string();
        let stored = json!({ANNOTATION: report("BackupFailed")});
        for (annotations, live, ready, source, expected) in [
            (&stored, Some(report("DiskFull")), "True", Some(ReportSource::Live), vec!["DiskFull"]),
            (&stored, None, "Unknown", Some(ReportSource::Stored), vec!["NotReady", "BackupFailed"]),
            (&json!({ANNOTATION: "{"}), None, "True", None, vec!["DiskPressure"]),
            (&json!({}), None, "False", None, vec!["NotReady", "DiskPressure"]),
        ] {
            let conditions =
                json!([{"type": "Ready", "status": ready}, {"type": "DiskPressure", "status": "True"}]);
            let node =
                json!({"metadata": {"annotations": annotations}, "status": {"conditions": conditions}});
            let live = live.map(|report| serde_json::from_str(&report).unwrap());

            let machine = describe(&decode_typed::<Node>(&node).unwrap(), live);
            let reasons: Vec<&str> = machine.problems.iter().map(|problem| problem.reason.as_str()).collect();
            assert_eq!((&machine.source, reasons), (&source, expected));
        }
    }
}
