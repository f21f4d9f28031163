//! Refuses the ListenerSets of this controller's Gateways, and the routes that name them as their parent.

use kube_ctrl_informer::Key;
use serde_json::json;

use super::input::GatewayReconcileInput;
use super::managed::ManagedGateway;
use super::status::{Condition, StatusUpdate};
use crate::resources::gateway_api::{GatewayApiSpec, GatewaySpec, ListenerSet, ListenerSetSpec};

pub(super) const UNSUPPORTED: &str = "ListenerSets are not supported";

pub(super) fn has_managed_parent(set: &ListenerSet, managed: &[ManagedGateway<'_>]) -> bool {
    let parent = set.spec.parent_ref.gateway_api_key(GatewaySpec::KIND, &Key::from(&set.metadata).namespace);
    managed.iter().any(|managed| Some(&managed.key) == parent.as_ref())
}

pub(super) fn refusal(set: &ListenerSet, input: &GatewayReconcileInput<'_>) -> Option<StatusUpdate> {
    let refused =
        ["Accepted", "Programmed"].map(|kind| Condition::new_false(kind, "NotAllowed", UNSUPPORTED));
    let conditions =
        input.condition_context(set.metadata.generation).conditions(&refused, &set.status["conditions"]);
    StatusUpdate::new::<ListenerSetSpec>(&set.metadata, &set.status, json!({"conditions": conditions}))
}
