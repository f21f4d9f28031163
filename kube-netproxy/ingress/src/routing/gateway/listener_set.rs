//! Refuses the ListenerSets of this controller's Gateways, and the routes that name them as their parent.

use serde_json::json;

use super::input::GatewayReconcileInput;
use super::managed::ManagedGateway;
use super::status::{Condition, StatusUpdate};
use crate::resources::gateway_api::{GatewayApiSpec, GatewaySpec, ListenerSet, ListenerSetSpec};

pub(super) const UNSUPPORTED: &str = "ListenerSets are not supported";

/// Whether the parent of a ListenerSet is one of this controller's Gateways.
pub(super) fn has_managed_parent(set: &ListenerSet, managed: &[ManagedGateway<'_>]) -> bool {
    let namespace = set.metadata.namespace.as_deref().unwrap_or_default();
    let Some(parent) = set.spec.parent_ref.gateway_api_key(GatewaySpec::KIND, namespace) else {
        return false;
    };
    managed.iter().any(|gateway| gateway.key == parent)
}

/// Returns the status update that refuses a ListenerSet, or `None` if its status already does.
pub(super) fn refusal(set: &ListenerSet, input: &GatewayReconcileInput<'_>) -> Option<StatusUpdate> {
    let refused = [
        Condition::not_accepted("NotAllowed", UNSUPPORTED),
        Condition::not_programmed("NotAllowed", UNSUPPORTED),
    ];

    let context = input.condition_context(set.metadata.generation);
    let conditions = context.conditions(&refused, &set.status["conditions"]);
    StatusUpdate::new::<ListenerSetSpec>(&set.metadata, &set.status, json!({"conditions": conditions}))
}
