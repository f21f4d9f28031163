//! Pods that are decoded only while something happens to them.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;

use super::{phase::is_over, ports, quantity, resources::request, spec::pod_ref};
use crate::seam::PodRef;

/// One version of a pod. Decoded it takes five times the room of its text, and most pods just run. Clones are one.
#[derive(Debug, Clone)]
pub(crate) struct Kept(Arc<(Outline, Mutex<Form>)>);

/// What is asked of all pods of a node at once, so that none is decoded for it.
#[derive(Debug)]
pub(crate) struct Outline {
    pub(crate) whose: PodRef,
    /// Whether nothing of it will run any more.
    pub(crate) is_over: bool,
    pub(crate) cpu_millis: i64,
    pub(crate) memory_bytes: i64,
    pub(crate) ports: Vec<ports::Port>,
}

#[derive(Debug)]
enum Form {
    Decoded(Arc<Pod>),
    Text(Box<str>),
}

impl Outline {
    pub(crate) fn of(pod: &Pod) -> Self {
        Self {
            whose: pod_ref(pod),
            is_over: is_over(pod),
            cpu_millis: request(pod, "cpu", quantity::millis),
            memory_bytes: request(pod, "memory", quantity::value),
            ports: ports::of(pod),
        }
    }
}

impl Kept {
    pub(crate) fn new(pod: Arc<Pod>) -> Self {
        Self(Arc::new((Outline::of(&pod), Mutex::new(Form::Decoded(pod)))))
    }

    pub(crate) fn outline(&self) -> &Outline {
        &self.0.0
    }

    /// The pod. One that was packed is decoded for each caller.
    pub(crate) fn get(&self) -> Arc<Pod> {
        match &*self.0.1.lock() {
            Form::Decoded(pod) => Arc::clone(pod),
            // It was read once when it was packed.
            Form::Text(text) => Arc::new(serde_json::from_str(text).unwrap_or_default()),
        }
    }

    /// Keeps only the text from now on, and says whether that reads as `pod`. If not nothing changes: a text has no parts of seconds.
    pub(crate) fn pack(&self, pod: &Pod) -> bool {
        let mut form = self.0.1.lock();
        let is_it = |text: &str| serde_json::from_str::<Pod>(text).is_ok_and(|read| read == *pod);
        match &*form {
            Form::Text(text) => is_it(text),
            Form::Decoded(own) if **own != *pod => false,
            Form::Decoded(_) => {
                let text = serde_json::to_string(pod).ok().filter(|text| is_it(text));
                text.map(|text| *form = Form::Text(text.as_str().into())).is_some()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use serde_json::{from_value, json};

    use super::*;

    fn pod() -> Pod {
        let container = json!({"name": "c", "args": [], "resources": {"requests": {"cpu": "250m"}}});
        from_value(json!({"metadata": {"name": "p"}, "spec": {"containers": [container]}})).unwrap()
    }

    #[test]
    fn a_packed_pod_is_let_go_and_reads_as_before() {
        let decoded = Arc::new(pod());
        let kept = Kept::new(Arc::clone(&decoded));
        assert!(kept.clone().pack(&decoded) && kept.pack(&decoded));
        assert_eq!((Arc::strong_count(&decoded), kept.get()), (1, decoded));
        assert_eq!(kept.outline().cpu_millis, 250);
        assert!(!kept.pack(&Pod::default()));
    }

    #[test]
    fn neither_another_pod_is_packed_nor_one_that_would_change() {
        let mut exact = pod();
        exact.metadata.creation_timestamp = Some(Time("2026-01-01T00:00:00.5Z".parse().unwrap()));
        let exact = Arc::new(exact);
        let kept = Kept::new(Arc::clone(&exact));
        assert!(!kept.pack(&pod()) && !kept.pack(&exact));
        assert!(Arc::ptr_eq(&kept.get(), &exact));
    }
}
