//! What is wrong with Ingresses, Gateways and routes, told as events.

use std::collections::HashSet;
use std::time::Duration;

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::networking::v1::Ingress;
use kube_ctrl_informer::Key;
use kube_ctrl_informer::events::{Happening, Recorder, Severity};
use tokio::time::Instant;

/// Events expire after an hour, so what is still wrong is told again.
pub(crate) const AGAIN: Duration = Duration::from_secs(1800);

/// One thing that is wrong with an object.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Problem {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl Problem {
    pub(crate) fn new(reason: &'static str, message: String) -> Self {
        Self { reason, message }
    }
}

/// The Secrets of `spec.tls` that are not there.
pub(crate) fn missing_certificates(ingress: &Ingress, exists: impl Fn(&Key) -> bool) -> Vec<Problem> {
    let entries = ingress.spec.iter().flat_map(|spec| spec.tls.iter().flatten());
    let namespace = ingress.metadata.namespace.as_deref().unwrap_or_default();
    let keys = entries.filter_map(|tls| Some(Key::new(namespace, tls.secret_name.as_ref()?)));
    let missing =
        |key| Problem::new("SecretNotFound", format!("Secret {key} of type kubernetes.io/tls not found"));
    keys.filter(|key| !exists(key)).map(missing).collect()
}

/// Tells each problem once, however often routes are rebuilt.
pub(crate) struct Reporter {
    recorder: Recorder,
    told: HashSet<(Option<String>, Problem)>,
    since: Instant,
}

impl Reporter {
    pub(crate) fn new(recorder: Recorder) -> Self {
        Self { recorder, told: HashSet::new(), since: Instant::now() }
    }

    /// Takes all problems that there are now.
    pub(crate) fn report(&mut self, problems: Vec<(ObjectReference, Problem)>) {
        let mut before = std::mem::take(&mut self.told);
        if self.since.elapsed() >= AGAIN {
            (before, self.since) = (HashSet::new(), Instant::now());
        }
        for (about, problem) in problems {
            let told = (about.uid.clone(), problem.clone());
            if !before.contains(&told) && !self.told.contains(&told) {
                let Problem { reason, message } = problem;
                self.recorder.record(Happening::new("ingress", about, Severity::Warning, reason, message));
            }
            self.told.insert(told);
        }
    }
}
