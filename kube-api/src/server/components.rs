//! The `componentstatuses` resource. Nothing is stored: each request checks the control plane components again.

use std::fmt;
use std::sync::Arc;

use http::{Response, StatusCode};
use jiff::Timestamp;
use kube_api_http::body::Body;
use kube_api_http::request::{ListOptions, Verb};
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{meta, text};
use serde_json::{Value, json};

use super::call::ApiRequest;
use super::{ApiServerState, respond};
use crate::catalog::validate_field_selector;
use crate::registry::ResourceRequestContext;

const DEPRECATION_WARNING: &str = "v1 ComponentStatus is deprecated in v1.19+";

/// Component names and their leader election leases. A component that runs in another process without leader
/// election is not listed.
const LEADER_LEASES: [(&str, &str); 2] =
    [("controller-manager", "kube-controller-manager"), ("scheduler", "kube-scheduler")];

/// A component's health check. Its error is the message that the ComponentStatus shows.
type ComponentHealthCheck = dyn Fn() -> std::result::Result<(), String> + Send + Sync;

/// The health checks of in-process components, by name.
#[derive(Clone, Default)]
pub(super) struct InProcessComponentChecks(Vec<(String, Arc<ComponentHealthCheck>)>);

impl InProcessComponentChecks {
    pub(super) fn add(
        &mut self,
        name: String,
        check: impl Fn() -> std::result::Result<(), String> + Send + Sync + 'static,
    ) {
        self.0.push((name, Arc::new(check)));
    }

    fn contains(&self, name: &str) -> bool {
        self.0.iter().any(|(component, _)| component == name)
    }

    /// Runs all checks, and returns a ComponentStatus for each.
    fn statuses(&self) -> Vec<Value> {
        self.0.iter().map(|(name, check)| component_status(name, check().err())).collect()
    }
}

impl fmt::Debug for InProcessComponentChecks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|(name, _)| name)).finish()
    }
}

impl ApiServerState {
    /// Serves a `get` or `list` of ComponentStatuses.
    pub(super) async fn component_statuses(
        &self,
        call: &ApiRequest,
        subject: &ResourceRequestContext,
    ) -> Result<Response<Body>> {
        if !subject.subresource.is_empty() {
            return Err(Error::UnknownResource);
        }
        let kind = &subject.kind;
        let mut renderer = self.renderer(call)?;
        let mut statuses = self.check_components().await?;

        let rendered = match call.info.verb {
            Verb::Get => {
                let status = statuses
                    .into_iter()
                    .find(|status| meta(status, "name") == subject.name)
                    .ok_or_else(|| Error::NotFound(subject.target()))?;
                renderer.render_object(kind, status)
            }
            Verb::List => {
                let options = ListOptions::parse(&call.query(), false)?;
                validate_field_selector(kind, &options)?;

                // A ComponentStatus has no labels, and only its name to select by.
                statuses.retain(|status| {
                    options.fields.matches(|_| meta(status, "name").into())
                        && options.labels.matches_object(&Value::Null)
                });
                renderer.render_objects(kind, &statuses)
            }
            _ => return Err(Error::MethodNotAllowed),
        };

        let mut response = respond::value(StatusCode::OK, &rendered);
        respond::add_warnings(&mut response, &[DEPRECATION_WARNING.to_owned()]);
        Ok(response)
    }

    /// Returns the status of the in-process components, of those with a leader election lease, and of the store.
    async fn check_components(&self) -> Result<Vec<Value>> {
        let now = self.registry.config.clock.now();
        let mut statuses = self.local_components.statuses();

        for (name, lease_name) in LEADER_LEASES {
            if self.local_components.contains(name) {
                continue;
            }
            let lease =
                self.registry.lookup("coordination.k8s.io", "leases", "kube-system", lease_name).await?;
            let Some(lease) = lease else { continue };

            let failure =
                if is_held(&lease, now) { None } else { Some("nobody renews its lease".to_owned()) };
            statuses.push(component_status(name, failure));
        }

        let store_failure = match self.registry.store.status().await {
            Ok(status) => status.failure.map(|failure| failure.to_string()),
            Err(error) => Some(error.to_string()),
        };
        statuses.push(component_status("etcd-0", store_failure));
        Ok(statuses)
    }
}

/// Whether a lease has a holder that renewed it in time.
fn is_held(lease: &Value, now: Timestamp) -> bool {
    if text(lease, "/spec/holderIdentity").is_empty() {
        return false;
    }
    let Ok(renewed) = text(lease, "/spec/renewTime").parse::<Timestamp>() else { return false };
    let duration_seconds = lease["spec"]["leaseDurationSeconds"].as_i64().unwrap_or_default();
    now.duration_since(renewed).as_secs() <= duration_seconds
}

/// Builds the ComponentStatus of a component, which is healthy unless it has a `failure` message.
fn component_status(name: &str, failure: Option<String>) -> Value {
    let condition = match failure {
        None => json!({"type": "Healthy", "status": "True", "message": "ok"}),
        Some(error) => json!({"type": "Healthy", "status": "False", "error": error}),
    };
    json!({
        "kind": "ComponentStatus",
        "apiVersion": "v1",
        "metadata": {"name": name},
        "conditions": [condition],
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::is_held;

    #[test]
    fn leader_lease_is_held_only_while_renewed() {
        let lease = |holder: &str| json!({"spec": {"holderIdentity": holder, "leaseDurationSeconds": 15, "renewTime": "2026-01-01T00:00:00.000000Z"}});
        let at = |time: &str| time.parse().unwrap();
        assert!(is_held(&lease("a"), at("2026-01-01T00:00:10Z")));
        assert!(!is_held(&lease("a"), at("2026-01-01T00:00:20Z")));
        assert!(!is_held(&lease(""), at("2026-01-01T00:00:10Z")));
        assert!(!is_held(&json!({}), at("2026-01-01T00:00:10Z")));
    }
}
