//! The `componentstatuses` resource. Nothing is stored: each request checks the control plane components again.

use std::fmt;
use std::sync::Arc;

use http::{Response, StatusCode};
use jiff::Timestamp;
use kube_api_http::body::Body;
use kube_api_http::request::{ListOptions, Verb};
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::text;
use kube_api_schema::pointer::JsonLookupExt;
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

/// A component health check, which returns the reason for a failure.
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
}

impl fmt::Debug for InProcessComponentChecks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|(name, _)| name)).finish()
    }
}

impl ApiServerState {
    pub(super) async fn component_statuses(
        &self,
        call: &ApiRequest,
        subject: &ResourceRequestContext,
    ) -> Result<Response<Body>> {
        if !subject.subresource.is_empty() {
            return Err(Error::UnknownResource);
        }
        let kind = &subject.kind;
        let mut presenter = self.presenter(call)?;
        let name = |component: &Value| text(component, "/metadata/name").to_owned();
        let mut components = self.check_components().await?;
        let value = match call.info.verb {
            Verb::Get => {
                let found = components.into_iter().find(|component| name(component) == subject.name);
                presenter.render_object(kind, found.ok_or_else(|| Error::NotFound(subject.target()))?)
            }
            Verb::List => {
                let options = ListOptions::parse(&call.query(), false)?;
                validate_field_selector(kind, &options)?;
                components.retain(|component| options.fields.matches(|_| name(component).into()));
                components.retain(|_| options.labels.matches_object(&Value::Null));
                presenter.render_objects(kind, &components)
            }
            _ => return Err(Error::MethodNotAllowed),
        };
        let mut response = respond::value(StatusCode::OK, &value);
        respond::add_warnings(&mut response, &[DEPRECATION_WARNING.to_owned()]);
        Ok(response)
    }

    async fn check_components(&self) -> Result<Vec<Value>> {
        let mut components = Vec::new();
        let now = self.registry.config.clock.now();
        components.extend(
            self.local_components.0.iter().map(|(name, check)| component_status(name, check().err())),
        );
        let is_remote = |name: &str| self.local_components.0.iter().all(|(local, _)| local != name);
        for (name, lease) in LEADER_LEASES.into_iter().filter(|(name, _)| is_remote(name)) {
            let lease = self.registry.lookup("coordination.k8s.io", "leases", "kube-system", lease).await?;
            if let Some(lease) = lease {
                let failure = (!is_held(&lease, now)).then(|| "nobody renews its lease".to_owned());
                components.push(component_status(name, failure));
            }
        }
        let failure = match self.registry.store.status().await {
            Ok(status) => status.failure.map(|failure| failure.to_string()),
            Err(error) => Some(error.to_string()),
        };
        components.push(component_status("etcd-0", failure));
        Ok(components)
    }
}

/// Whether a lease has a holder that renewed it in time.
fn is_held(lease: &Value, now: Timestamp) -> bool {
    let renewed = text(lease, "/spec/renewTime").parse::<Timestamp>();
    let seconds = lease.at("/spec/leaseDurationSeconds").and_then(Value::as_i64).unwrap_or_default();
    let held = !text(lease, "/spec/holderIdentity").is_empty();
    held && renewed.is_ok_and(|renewed| now.duration_since(renewed).as_secs() <= seconds)
}

fn component_status(name: &str, failure: Option<String>) -> Value {
    let condition = match failure {
        None => json!({"type": "Healthy", "status": "True", "message": "ok"}),
        Some(error) => json!({"type": "Healthy", "status": "False", "error": error}),
    };
    json!({"kind": "ComponentStatus", "apiVersion": "v1", "metadata": {"name": name}, "conditions": [condition]})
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
