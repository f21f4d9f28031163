//! Publishes a machine's health in its Node's annotation, and its transitions as Events.

use std::collections::VecDeque;

use k8s_openapi::api::core::v1::{Event, Node};
use kube::Client;
use kube::api::{Patch, PatchParams};
use kube_cluster_compose::{Failure, objects};
use serde_json::{Value, json};

use super::MachineHealth;
use super::tracker::{Change, Transition};

/// The number of Events that are kept while the API refuses them. Older ones are dropped.
const MAX_PENDING_EVENTS: usize = 64;
/// The prefix of the Events' names, by which a store at its quota admits them.
const EVENT_PREFIX: &str = "cluster-health.";

pub(super) struct HealthPublisher {
    client: Client,
    node: String,
    pending: VecDeque<Transition>,
}

impl HealthPublisher {
    pub(super) fn new(client: Client, node: String) -> Self {
        Self { client, node, pending: VecDeque::new() }
    }

    pub(super) fn enqueue(&mut self, transitions: Vec<Transition>) {
        self.pending.extend(transitions);
        self.pending.retain_back(MAX_PENDING_EVENTS);
    }

    /// Writes the annotation if it differs from `published`, and the pending Events. Whatever fails is left for the
    /// next call.
    pub(super) async fn publish(
        &mut self,
        health: &MachineHealth,
        published: Option<&MachineHealth>,
    ) -> Result<(), Failure> {
        // The Events are sent even if this fails, because a store at its quota still admits them.
        let annotated = if published == Some(health) { Ok(()) } else { self.annotate(health).await };

        // An Event leaves the queue only after its request, so that an error or a cancellation does not lose it.
        while let Some(transition) = self.pending.front() {
            let event = self.event(transition);
            objects::create(&objects::namespaced::<Event>(&self.client, "default"), event).await?;
            self.pending.pop_front();
        }

        annotated
    }

    async fn annotate(&self, health: &MachineHealth) -> Result<(), Failure> {
        let annotations = json!({MachineHealth::ANNOTATION: serde_json::to_string(health)?});
        let patch = Patch::Merge(json!({"metadata": {"annotations": annotations}}));
        objects::all::<Node>(&self.client).patch(&self.node, &PatchParams::default(), &patch).await?;
        Ok(())
    }

    fn event(&self, transition: &Transition) -> Value {
        let EventText { event_type, reason, message } = EventText::of(transition);
        let node = &self.node;
        let time = transition.at.strftime("%FT%TZ").to_string();

        // A fixed name makes it harmless to repeat a request whose answer was lost.
        let name = format!("{EVENT_PREFIX}{}.{:x}", reason.to_lowercase(), transition.at.as_nanosecond());

        json!({
            "metadata": {"name": name},
            "type": event_type,
            "reason": reason,
            "message": message,
            "count": 1,
            // As in the kubelet's Events, the node's name stands in for its UID.
            "involvedObject": {"kind": "Node", "name": node, "uid": node},
            "source": {"component": "cluster", "host": node},
            "firstTimestamp": time,
            "lastTimestamp": time,
        })
    }
}

/// The fields of an Event that depend on the kind of transition.
struct EventText {
    event_type: &'static str,
    reason: String,
    message: String,
}

impl EventText {
    fn of(transition: &Transition) -> Self {
        let condition = &transition.condition;
        match transition.change {
            Change::Began | Change::Persists => {
                Self { event_type: "Warning", reason: condition.reason.clone(), message: condition.message() }
            }
            Change::Ended => Self {
                event_type: "Normal",
                reason: format!("{}Resolved", condition.reason),
                message: format!("resolved: {}", condition.cause),
            },
        }
    }
}
