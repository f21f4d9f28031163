//! Pods that are decoded only while something happens to them.

use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;

use super::{
    phase::is_over,
    ports, quantity,
    resize::{allocated, differs, with_allocation},
    resources::{Qos, qos_class, request},
    spec::pod_ref,
};
use crate::{
    packed::{Model, Packed},
    seam::PodRef,
};

/// One version of a pod. Decoded it takes twenty times the room that it takes packed, and most pods just run. Clones are one.
#[derive(Debug, Clone)]
pub(crate) struct Kept(Arc<(Outline, Mutex<Form>)>);

/// What is asked of all pods of a node at once, so that none is decoded for it.
#[derive(Debug)]
pub(crate) struct Outline {
    pub(crate) whose: PodRef,
    /// Whether nothing of it will run any more.
    pub(crate) is_over: bool,
    pub(crate) started: Option<Timestamp>,
    pub(crate) cpu_millis: i64,
    /// Another amount than `cpu_millis` while a resize is not through.
    pub(crate) allocated_cpu_millis: i64,
    pub(crate) memory_bytes: i64,
    pub(crate) qos: Qos,
    pub(crate) ports: Vec<ports::Port>,
}

#[derive(Debug)]
enum Form {
    Decoded(Arc<Pod>),
    Packed(Packed<Pod>),
}

impl Outline {
    pub(crate) fn of(pod: &Pod) -> Self {
        let (cpu_millis, allocation) = (request(pod, "cpu", quantity::millis), allocated(pod));
        let before = differs(pod, &allocation).then(|| with_allocation(pod, &allocation));
        Self {
            whose: pod_ref(pod),
            is_over: is_over(pod),
            started: pod.status.as_ref().and_then(|status| Some(status.start_time.as_ref()?.0)),
            cpu_millis,
            allocated_cpu_millis: before.map_or(cpu_millis, |pod| request(&pod, "cpu", quantity::millis)),
            qos: qos_class(pod),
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
        self.0.1.lock().get()
    }

    /// Lets go of the decoded pod if it is `pod`, and says whether it is. Its times lose their parts of seconds, as in the API.
    pub(crate) fn pack(&self, pod: &Arc<Pod>, model: &Model) -> bool {
        let mut form = self.0.1.lock();
        let own = form.get();
        if !Arc::ptr_eq(&own, pod) && own != *pod {
            return false;
        }
        if let Form::Decoded(_) = *form {
            let Some(packed) = model.pack(&*own) else { return false };
            *form = Form::Packed(packed);
        }
        true
    }
}

impl Form {
    fn get(&self) -> Arc<Pod> {
        match self {
            Self::Decoded(pod) => Arc::clone(pod),
            Self::Packed(packed) => Arc::new(packed.read()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn pod(name: &str, args: usize) -> Arc<Pod> {
        let args: Vec<String> = (0..args).map(|n| format!("--größe={n}")).collect();
        let container = json!({"name": "c", "args": args, "resources": {"requests": {"cpu": "250m"}}});
        Arc::new(
            from_value(json!({"metadata": {"name": name}, "spec": {"containers": [container]}})).unwrap(),
        )
    }

    fn packed(pod: &Arc<Pod>, model: &Model) -> usize {
        let kept = Kept::new(Arc::clone(pod));
        assert!(kept.clone().pack(pod, model) && kept.pack(pod, model) && !kept.pack(&Arc::default(), model));
        assert_eq!((Arc::strong_count(pod), &kept.get(), kept.outline().cpu_millis), (1, pod, 250));
        let Form::Packed(packed) = &*kept.0.1.lock() else { panic!("it is packed") };
        packed.bytes()
    }

    #[test]
    fn a_packed_pod_is_let_go_and_reads_as_before_whatever_the_model() {
        for first in [0, 50, 10_000] {
            let model = Model::default();
            for args in [first, 0, 50, 10_000] {
                packed(&pod("p", args), &model);
            }
        }
    }

    #[test]
    fn a_pod_like_the_model_takes_little_room() {
        let model = Model::default();
        packed(&pod("first", 200), &model);
        assert!(packed(&pod("second", 200), &model) < 100);
    }

    #[test]
    fn a_pod_that_would_not_read_back_stays_decoded() {
        let nested = (0..200).fold(json!({}), |inner, _| json!({"f:a": inner}));
        let metadata = json!({"name": "p", "managedFields": [{"fieldsV1": nested}]});
        let pod: Arc<Pod> = Arc::new(from_value(json!({"metadata": metadata})).unwrap());
        let kept = Kept::new(Arc::clone(&pod));
        assert!(!kept.pack(&pod, &Model::default()) && kept.get() == pod);
    }

    #[test]
    fn no_other_pod_is_packed() {
        let own = pod("p", 0);
        let kept = Kept::new(Arc::clone(&own));
        assert!(!kept.pack(&pod("q", 0), &Model::default()) && Arc::ptr_eq(&kept.get(), &own));
    }
}
