//! Reports problems with Ingresses, Gateways and routes as Events.

use std::collections::{BTreeSet, HashSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kube_ctrl_informer::Key;
use kube_ctrl_informer::events::{EventRecord, Recorder, Severity};
use tokio::time::Instant;

use crate::routes::ingress_class;

/// Interval for reporting persistent problems again, since Events expire after an hour.
pub(crate) const REPORT_INTERVAL: Duration = Duration::from_secs(1800);

/// A problem with an object, as the reason and message of a warning Event.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct WarningEvent {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl WarningEvent {
    pub(crate) fn new(reason: &'static str, message: String) -> Self {
        Self { reason, message }
    }
}

/// Returns a problem for each Secret in `spec.tls` that does not exist.
pub(crate) fn missing_certificates(ingress: &Ingress, exists: impl Fn(&Key) -> bool) -> Vec<WarningEvent> {
    let entries = ingress.spec.iter().flat_map(|spec| spec.tls.iter().flatten());
    let namespace = ingress.metadata.namespace.as_deref().unwrap_or_default();
    let keys = entries.filter_map(|tls| Some(Key::new(namespace, tls.secret_name.as_ref()?)));
    let missing = |key| {
        WarningEvent::new("SecretNotFound", format!("Secret {key} of type kubernetes.io/tls not found"))
    };
    keys.filter(|key| !exists(key)).map(missing).collect()
}

/// Returns a problem if the Ingress's class does not exist.
///
/// Some controllers need no IngressClass, so an address in the status counts as proof that one serves the Ingress,
/// unless this proxy may have written it.
pub(crate) fn missing_class(
    ingress: &Ingress,
    classes: &[Arc<IngressClass>],
    own_addresses: &[IpAddr],
) -> Option<WarningEvent> {
    let class = ingress_class(ingress)?;
    let names = BTreeSet::from_iter(classes.iter().filter_map(|class| class.metadata.name.as_deref()));

    let status = ingress.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    let is_own = |ip: &str| ip.parse().is_ok_and(|ip| own_addresses.contains(&ip));
    let has_other_address =
        status.into_iter().flatten().any(|entry| !entry.ip.as_deref().is_some_and(is_own));
    if names.contains(class) || has_other_address {
        return None;
    }

    let mut message = format!("IngressClass {class:?} not found: install a controller for it");
    if !names.is_empty() {
        message += &format!(", or use one of: {}", Vec::from_iter(names).join(", "));
    }
    Some(WarningEvent::new("IngressClassNotFound", message))
}

/// Records each problem as an Event once per report interval, however often routes are rebuilt.
pub(crate) struct WarningEventReporter {
    recorder: Recorder,
    reported: HashSet<(Option<String>, WarningEvent)>,
    since: Instant,
}

impl WarningEventReporter {
    pub(crate) fn new(recorder: Recorder) -> Self {
        Self { recorder, reported: HashSet::new(), since: Instant::now() }
    }

    /// Records a Warning Event for each of the current configuration problems that has not been reported yet.
    pub(crate) fn report(&mut self, problems: Vec<(ObjectReference, WarningEvent)>) {
        let mut previous = std::mem::take(&mut self.reported);
        if self.since.elapsed() >= REPORT_INTERVAL {
            previous = HashSet::new();
            self.since = Instant::now();
        }
        for (object, problem) in problems {
            let key = (object.uid.clone(), problem.clone());
            if !previous.contains(&key) && !self.reported.contains(&key) {
                let WarningEvent { reason, message } = problem;
                self.recorder.record(EventRecord::new("ingress", object, Severity::Warning, reason, message));
            }
            self.reported.insert(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn missing_ingress_class_is_reported_unless_another_controller_answers() {
        let classes = [Arc::new(from_value(json!({"metadata": {"name": "other"}})).unwrap())];

        for (class, addresses, is_reported) in [
            (Some("traefik"), json!([]), true),
            (Some("traefik"), json!([{"ip": "192.0.2.1"}]), true),
            (Some("traefik"), json!([{"ip": "192.0.2.2"}]), false),
            (Some("other"), json!([]), false),
            (None, json!([]), false),
        ] {
            let ingress = json!({"spec": {"ingressClassName": class}, "status": {"loadBalancer": {"ingress": addresses}}});
            let problem = missing_class(&from_value(ingress).unwrap(), &classes, &[[192, 0, 2, 1].into()]);
            assert_eq!(problem.is_some(), is_reported, "{class:?} at {addresses}");
        }
    }
}
