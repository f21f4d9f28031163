//! How the parts of the control plane are. Nothing of it is stored: every request looks again.

use std::fmt;
use std::sync::Arc;

use http::{Response, StatusCode};
use jiff::Timestamp;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::text;
use kube_api_schema::pointer::Reach;
use kube_api_storage::body::Body;
use kube_api_storage::request::{ListOptions, Verb};
use serde_json::{Value, json};

use super::call::Call;
use super::{Inner, answer};
use crate::catalog::check_fields;
use crate::registry::Subject;

const WARNING: &str = "v1 ComponentStatus is deprecated in v1.19+";

/// Components, and the leases by which they elect a leader. Who runs elsewhere without an election is not seen, and not listed.
const LEADERS: [(&str, &str); 2] =
    [("controller-manager", "kube-controller-manager"), ("scheduler", "kube-scheduler")];

/// Why a component does not work, if so.
type Check = dyn Fn() -> std::result::Result<(), String> + Send + Sync;

/// Components that work in this process, by their names.
#[derive(Clone, Default)]
pub(super) struct Here(Vec<(String, Arc<Check>)>);

impl Here {
    pub(super) fn add(
        &mut self,
        name: String,
        check: impl Fn() -> std::result::Result<(), String> + Send + Sync + 'static,
    ) {
        self.0.push((name, Arc::new(check)));
    }
}

impl fmt::Debug for Here {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|(name, _)| name)).finish()
    }
}

impl Inner {
    pub(super) async fn components(&self, call: &Call, subject: &Subject) -> Result<Response<Body>> {
        if !subject.subresource.is_empty() {
            return Err(Error::UnknownResource);
        }
        let (kind, mut presenter) = (&subject.kind, self.presenter(call)?);
        let name = |component: &Value| text(component, "/metadata/name").to_owned();
        let mut components = self.look_at_components().await?;
        let value = match call.info.verb {
            Verb::Get => {
                let found = components.into_iter().find(|component| name(component) == subject.name);
                presenter.single(kind, found.ok_or_else(|| Error::NotFound(subject.target()))?)
            }
            Verb::List => {
                let options = ListOptions::parse(&call.query(), false)?;
                check_fields(kind, &options)?;
                components.retain(|component| options.fields.matches(|_| name(component).into()));
                components.retain(|_| options.labels.matches_object(&Value::Null));
                presenter.several(kind, &components)
            }
            _ => return Err(Error::MethodNotAllowed),
        };
        let mut response = answer::value(StatusCode::OK, &value);
        answer::warn(&mut response, &[WARNING.to_owned()]);
        Ok(response)
    }

    async fn look_at_components(&self) -> Result<Vec<Value>> {
        let (mut components, now) = (Vec::new(), self.registry.config.clock.now());
        components.extend(self.here.0.iter().map(|(name, check)| component(name, check().err())));
        let elsewhere = |name: &str| self.here.0.iter().all(|(here, _)| here != name);
        for (name, lease) in LEADERS.into_iter().filter(|(name, _)| elsewhere(name)) {
            let lease = self.registry.lookup("coordination.k8s.io", "leases", "kube-system", lease).await?;
            if let Some(lease) = lease {
                let failure = (!is_held(&lease, now)).then(|| "nobody renews its lease".to_owned());
                components.push(component(name, failure));
            }
        }
        let failure = match self.registry.store.status().await {
            Ok(status) => status.failure.map(|failure| failure.to_string()),
            Err(error) => Some(error.to_string()),
        };
        components.push(component("etcd-0", failure));
        Ok(components)
    }
}

/// Whether the leader of a lease has renewed it in time.
fn is_held(lease: &Value, now: Timestamp) -> bool {
    let renewed = text(lease, "/spec/renewTime").parse::<Timestamp>();
    let seconds = lease.at("/spec/leaseDurationSeconds").and_then(Value::as_i64).unwrap_or_default();
    let held = !text(lease, "/spec/holderIdentity").is_empty();
    held && renewed.is_ok_and(|renewed| now.duration_since(renewed).as_secs() <= seconds)
}

fn component(name: &str, failure: Option<String>) -> Value {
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
    fn a_lease_is_held_as_long_as_it_is_renewed() {
        let lease = |holder: &str| json!({"spec": {"holderIdentity": holder, "leaseDurationSeconds": 15, "renewTime": "2026-01-01T00:00:00.000000Z"}});
        let at = |time: &str| time.parse().unwrap();
        assert!(is_held(&lease("a"), at("2026-01-01T00:00:10Z")));
        assert!(!is_held(&lease("a"), at("2026-01-01T00:00:20Z")));
        assert!(!is_held(&lease(""), at("2026-01-01T00:00:10Z")));
        assert!(!is_held(&json!({}), at("2026-01-01T00:00:10Z")));
    }
}
