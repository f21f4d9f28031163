//! Stores pods in compressed form while they are idle.

use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;

use super::{
    mirror::is_static_control_plane,
    phase::is_pod_terminal,
    ports, quantity,
    resize::{differs_from_allocation, initial_allocation, with_allocation},
    resources::{QosClass, pod_request, qos_class},
    spec::pod_ref,
};
use crate::{
    pod::packed::{CompressedJson, CompressionDictionary},
    seam::PodRef,
};

/// One version of a pod, which is compressed while the pod is idle. A decoded pod takes twenty times as much
/// memory, and most pods are idle. Clones share the same storage.
#[derive(Debug, Clone)]
pub(crate) struct CompressiblePod(Arc<StoredPod>);

#[derive(Debug)]
struct StoredPod {
    summary: CachedPodFields,
    representation: Mutex<PodRepresentation>,
}

/// The fields needed for node-wide queries over all pods, kept uncompressed so that no pod has to be decoded.
#[derive(Debug)]
pub(crate) struct CachedPodFields {
    pub(crate) pod_ref: PodRef,
    /// Whether the pod is in a terminal phase.
    pub(crate) is_terminal: bool,
    pub(crate) is_static_control_plane: bool,
    pub(crate) start_time: Option<Timestamp>,
    pub(crate) cpu_millis: i64,
    /// The allocated CPU in millicores, which differs from `cpu_millis` while a resize is pending.
    pub(crate) allocated_cpu_millis: i64,
    pub(crate) memory_bytes: i64,
    pub(crate) qos: QosClass,
    pub(crate) ports: Vec<ports::HostPort>,
}

#[derive(Debug)]
enum PodRepresentation {
    Decoded(Arc<Pod>),
    Packed(CompressedJson<Pod>),
}

impl CachedPodFields {
    pub(crate) fn new(pod: &Pod) -> Self {
        let cpu_millis = pod_request(pod, "cpu", quantity::millis);
        let allocation = initial_allocation(pod);
        let allocated_cpu_millis = if differs_from_allocation(pod, &allocation) {
            pod_request(&with_allocation(pod, &allocation), "cpu", quantity::millis)
        } else {
            cpu_millis
        };

        Self {
            pod_ref: pod_ref(pod),
            is_terminal: is_pod_terminal(pod),
            is_static_control_plane: is_static_control_plane(pod),
            start_time: pod.status.as_ref().and_then(|status| Some(status.start_time.as_ref()?.0)),
            cpu_millis,
            allocated_cpu_millis,
            qos: qos_class(pod),
            memory_bytes: pod_request(pod, "memory", quantity::value),
            ports: ports::host_ports(pod),
        }
    }
}

impl CompressiblePod {
    pub(crate) fn new(pod: Arc<Pod>) -> Self {
        let summary = CachedPodFields::new(&pod);
        let representation = Mutex::new(PodRepresentation::Decoded(pod));
        Self(Arc::new(StoredPod { summary, representation }))
    }

    pub(crate) fn summary(&self) -> &CachedPodFields {
        &self.0.summary
    }

    /// Returns the pod. A compressed pod is decoded anew on each call.
    pub(crate) fn get(&self) -> Arc<Pod> {
        self.0.representation.lock().get()
    }

    /// Compresses the stored pod if it equals `pod`, and returns whether it is now compressed. Timestamps
    /// lose their fractional seconds, as in the API.
    pub(crate) fn pack(&self, pod: &Arc<Pod>, dictionary: &CompressionDictionary) -> bool {
        let mut storage = self.0.representation.lock();
        let own = storage.get();
        if !Arc::ptr_eq(&own, pod) && own != *pod {
            return false;
        }
        if let PodRepresentation::Decoded(_) = *storage {
            let Some(packed) = dictionary.pack(&*own) else { return false };
            *storage = PodRepresentation::Packed(packed);
        }
        true
    }
}

impl PodRepresentation {
    fn get(&self) -> Arc<Pod> {
        match self {
            Self::Decoded(pod) => Arc::clone(pod),
            Self::Packed(packed) => Arc::new(packed.unpack()),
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

    fn packed_len(pod: &Arc<Pod>, dictionary: &CompressionDictionary) -> usize {
        let stored = CompressiblePod::new(Arc::clone(pod));
        assert!(
            stored.clone().pack(pod, dictionary)
                && stored.pack(pod, dictionary)
                && !stored.pack(&Arc::default(), dictionary)
        );
        assert_eq!((Arc::strong_count(pod), &stored.get(), stored.summary().cpu_millis), (1, pod, 250));
        let PodRepresentation::Packed(packed) = &*stored.0.representation.lock() else {
            panic!("it is packed")
        };
        packed.compressed_len()
    }

    #[test]
    fn compressed_pod_round_trips_with_any_dictionary() {
        for first in [0, 50, 10_000] {
            let dictionary = CompressionDictionary::default();
            for args in [first, 0, 50, 10_000] {
                packed_len(&pod("p", args), &dictionary);
            }
        }
    }

    #[test]
    fn pod_similar_to_dictionary_compresses_well() {
        let dictionary = CompressionDictionary::default();
        packed_len(&pod("first", 200), &dictionary);
        assert!(packed_len(&pod("second", 200), &dictionary) < 100);
    }

    #[test]
    fn pod_that_fails_json_round_trip_stays_uncompressed() {
        let nested = (0..200).fold(json!({}), |inner, _| json!({"f:a": inner}));
        let metadata = json!({"name": "p", "managedFields": [{"fieldsV1": nested}]});
        let pod: Arc<Pod> = Arc::new(from_value(json!({"metadata": metadata})).unwrap());
        let stored = CompressiblePod::new(Arc::clone(&pod));
        assert!(!stored.pack(&pod, &CompressionDictionary::default()) && stored.get() == pod);
    }

    #[test]
    fn compression_is_skipped_if_stored_pod_differs() {
        let own = pod("p", 0);
        let stored = CompressiblePod::new(Arc::clone(&own));
        assert!(
            !stored.pack(&pod("q", 0), &CompressionDictionary::default()) && Arc::ptr_eq(&stored.get(), &own)
        );
    }
}
