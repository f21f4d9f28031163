//! Table columns for pods.

use jiff::Timestamp;
use kube_api_schema::object::{list, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::{Value, json};

use super::cell_format::{is_condition_true, non_empty_or};
use super::human_duration;
use super::spec::CellSource::{Computed, Field};
use super::spec::{AGE, ColumnSpec, NAME, NONE, string, wide};

pub(super) fn pod_columns() -> Vec<ColumnSpec> {
    vec![
        NAME,
        string("Ready", Computed(|pod, _| PodStatusSummary::from_pod(pod).ready().into())),
        string("Status", Computed(|pod, _| PodStatusSummary::from_pod(pod).reason.into())),
        string("Restarts", Computed(|pod, now| PodStatusSummary::from_pod(pod).restarts(now).into())),
        AGE,
        wide("IP", Field("/status/podIP", NONE)),
        wide("Node", Field("/spec/nodeName", NONE)),
        wide("Nominated Node", Field("/status/nominatedNodeName", NONE)),
        wide("Readiness Gates", Computed(|pod, _| readiness_gates(pod))),
    ]
}

/// Returns the `Completed` row condition for a pod in a terminal phase.
pub(super) fn row_conditions(pod: &Value) -> Option<Value> {
    let phase = pod["status"]["phase"].as_str()?;
    let message = match phase {
        "Succeeded" => "The pod has completed successfully.",
        "Failed" => "The pod failed.",
        _ => return None,
    };
    Some(json!([{"type": "Completed", "status": "True", "reason": phase, "message": message}]))
}

/// The values of a pod's `Ready`, `Status` and `Restarts` columns.
struct PodStatusSummary {
    ready: usize,
    total: usize,
    reason: String,
    restarts: i64,
    last_restart: Option<Timestamp>,
}

impl PodStatusSummary {
    fn from_pod(pod: &Value) -> Self {
        let sidecars = list(pod, "/spec/initContainers").iter().filter(|spec| is_sidecar(spec)).count();
        let is_gated = list(pod, "/status/conditions")
            .iter()
            .any(|condition| condition["type"] == "PodScheduled" && condition["reason"] == "SchedulingGated");
        let reason = if is_gated {
            "SchedulingGated"
        } else {
            non_empty_or(text(pod, "/status/reason"), text(pod, "/status/phase"))
        };

        let mut summary = Self {
            ready: 0,
            total: list(pod, "/spec/containers").len() + sidecars,
            reason: reason.to_owned(),
            restarts: 0,
            last_restart: None,
        };

        // A sidecar that restarts looks like an unfinished init container, although the pod is initialized.
        let initializing = summary.process_init_containers(pod);
        if !initializing || is_condition_true(pod, "Initialized") {
            summary.count_sidecars_only(pod);
            summary.process_containers(pod);
        }
        summary.process_deletion(pod);
        summary
    }

    /// Processes init containers in order, up to the first unfinished one. Returns whether the pod is still
    /// initializing.
    fn process_init_containers(&mut self, pod: &Value) -> bool {
        let specs = list(pod, "/spec/initContainers");
        for (i, status) in list(pod, "/status/initContainerStatuses").iter().enumerate() {
            self.count_restarts(status);
            let terminated = status.at("/state/terminated");
            if terminated.is_some_and(|state| exit_code(state) == 0) {
                continue;
            }

            // A sidecar keeps running, so it only has to have started.
            let name = text(status, "/name");
            let sidecar = specs.iter().any(|spec| text(spec, "/name") == name && is_sidecar(spec));
            if sidecar && status["started"] == true {
                if is_ready(status) {
                    self.ready += 1;
                }
                continue;
            }

            let waiting = text(status, "/state/waiting/reason");
            self.reason = match terminated {
                Some(terminated) => format!("Init:{}", exit_reason(terminated)),
                None if !waiting.is_empty() && waiting != "PodInitializing" => format!("Init:{waiting}"),
                None => format!("Init:{i}/{}", specs.len()),
            };
            return true;
        }
        false
    }

    /// Recounts restarts after initialization: only sidecars count, not regular init containers.
    fn count_sidecars_only(&mut self, pod: &Value) {
        self.restarts = 0;
        self.last_restart = None;
        let specs = list(pod, "/spec/initContainers");
        for status in list(pod, "/status/initContainerStatuses") {
            if specs.iter().any(|c| c.get("name") == status.get("name") && is_sidecar(c)) {
                self.count_restarts(status);
            }
        }
    }

    fn process_containers(&mut self, pod: &Value) {
        let mut running = false;
        let mut error = None;

        // Each container overwrites the reason, so the reverse order lets the first one win.
        for status in list(pod, "/status/containerStatuses").iter().rev() {
            self.count_restarts(status);
            let waiting = text(status, "/state/waiting/reason");
            if !waiting.is_empty() {
                waiting.clone_into(&mut self.reason);
            } else if let Some(terminated) = status.at("/state/terminated") {
                self.reason = exit_reason(terminated);
                if exit_code(terminated) != 0 {
                    error = Some(self.reason.clone());
                }
            } else if is_ready(status) && status.at("/state/running").is_some() {
                running = true;
                self.ready += 1;
            }
        }

        // One completed container must not hide that another is still running or has failed.
        if self.reason == "Completed" {
            if running && is_condition_true(pod, "Ready") {
                "Running".clone_into(&mut self.reason);
            } else if let Some(error) = error {
                self.reason = error;
            } else if running {
                "NotReady".clone_into(&mut self.reason);
            }
        }
    }

    fn process_deletion(&mut self, pod: &Value) {
        if pod.at("/metadata/deletionTimestamp").is_none() {
            return;
        }
        if text(pod, "/status/reason") == "NodeLost" {
            "Unknown".clone_into(&mut self.reason);
        } else if !matches!(text(pod, "/status/phase"), "Succeeded" | "Failed") {
            "Terminating".clone_into(&mut self.reason);
        }
    }

    fn count_restarts(&mut self, status: &Value) {
        self.restarts += status.get("restartCount").and_then(Value::as_i64).unwrap_or_default();
        let ended = text(status, "/lastState/terminated/finishedAt").parse().ok();
        self.last_restart = self.last_restart.max(ended);
    }

    fn ready(&self) -> String {
        format!("{}/{}", self.ready, self.total)
    }

    fn restarts(&self, now: Timestamp) -> String {
        match self.last_restart {
            Some(last) if self.restarts != 0 => {
                format!("{} ({} ago)", self.restarts, human_duration(now.as_second() - last.as_second()))
            }
            _ => self.restarts.to_string(),
        }
    }
}

fn is_sidecar(container: &Value) -> bool {
    text(container, "/restartPolicy") == "Always"
}

fn is_ready(status: &Value) -> bool {
    status.get("ready") == Some(&Value::Bool(true))
}

fn exit_code(terminated: &Value) -> i64 {
    terminated.get("exitCode").and_then(Value::as_i64).unwrap_or_default()
}

fn exit_reason(terminated: &Value) -> String {
    let signal = terminated.get("signal").and_then(Value::as_i64).unwrap_or_default();
    match text(terminated, "/reason") {
        "" if signal != 0 => format!("Signal:{signal}"),
        "" => format!("ExitCode:{}", exit_code(terminated)),
        reason => reason.to_owned(),
    }
}

fn readiness_gates(pod: &Value) -> Value {
    let gates = list(pod, "/spec/readinessGates");
    if gates.is_empty() {
        return "<none>".into();
    }
    let met = gates.iter().filter(|gate| is_condition_true(pod, text(gate, "/conditionType"))).count();
    format!("{met}/{}", gates.len()).into()
}
