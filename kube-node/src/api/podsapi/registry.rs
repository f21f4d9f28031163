//! The encoded pods of the node, and the stream of their changes.

use std::collections::BTreeMap;

use bytes::Bytes;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::broadcast;

use super::messages::{Envelope, EventType, WatchPodsEvent};
use crate::pod::uid::PodUid;

/// The number of events that a watcher may lag behind before its watch fails.
pub(super) const WATCH_CAPACITY: usize = 256;

/// Encodes an API object as `application/vnd.kubernetes.protobuf`, or returns `None` if it cannot.
pub(crate) type ProtobufEncoder = fn(&serde_json::Value) -> Option<Vec<u8>>;

/// Holds each pod as its worker last published it. A pod is encoded once for all clients.
#[derive(Debug)]
pub(crate) struct PodRegistry {
    encoder: ProtobufEncoder,
    /// The pods by UID. Events are sent under this lock, so that a new watch misses none.
    pods: Mutex<BTreeMap<PodUid, Bytes>>,
    events: broadcast::Sender<WatchPodsEvent>,
}

impl PodRegistry {
    pub(crate) fn new(encoder: ProtobufEncoder) -> Self {
        Self { encoder, pods: Mutex::default(), events: broadcast::Sender::new(WATCH_CAPACITY) }
    }

    /// Stores a pod, and notifies the watchers if it has changed.
    pub(crate) fn publish(&self, pod: &Pod) {
        let Some(uid) = pod.metadata.uid.as_deref() else { return };
        let encoded = match self.encode(pod) {
            Ok(encoded) => encoded,
            Err(error) => {
                tracing::debug!(uid, %error, "failed to encode a pod, so the Pods API misses this update");
                return;
            }
        };

        let mut pods = self.pods.lock();
        let kind = match pods.insert(PodUid::from(uid), encoded.clone()) {
            None => EventType::Added,
            Some(before) if before == encoded => return,
            Some(_) => EventType::Modified,
        };
        let _no_watchers = self.events.send(WatchPodsEvent::new(kind, encoded));
    }

    pub(crate) fn remove(&self, uid: &str) {
        let mut pods = self.pods.lock();
        if let Some(last) = pods.remove(uid) {
            let _no_watchers = self.events.send(WatchPodsEvent::new(EventType::Deleted, last));
        }
    }

    pub(super) fn get(&self, uid: &str) -> Option<Bytes> {
        self.pods.lock().get(uid).cloned()
    }

    /// Returns all pods, sorted by UID.
    pub(super) fn list(&self) -> Vec<Bytes> {
        self.pods.lock().values().cloned().collect()
    }

    /// Returns all pods and their changes from then on.
    pub(super) fn watch(&self) -> (Vec<Bytes>, broadcast::Receiver<WatchPodsEvent>) {
        let pods = self.pods.lock();
        (pods.values().cloned().collect(), self.events.subscribe())
    }

    /// Encodes a pod as a bare `v1.Pod` message.
    fn encode(&self, pod: &Pod) -> Result<Bytes, EncodeError> {
        let json = serde_json::to_value(pod)?;
        let encoded = (self.encoder)(&json).ok_or(EncodeError::Refused)?;

        // The encoder writes the API server's format, which wraps the message in a magic number and an envelope.
        let envelope = encoded.strip_prefix(b"k8s\0").ok_or(EncodeError::NoMagicNumber)?;
        Ok(Envelope::decode(envelope)?.raw)
    }
}

/// The reason why a pod has no protobuf encoding.
#[derive(Debug, thiserror::Error)]
enum EncodeError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("the encoder has refused the pod")]
    Refused,
    #[error("the encoder's output lacks the magic number")]
    NoMagicNumber,
    #[error(transparent)]
    Envelope(#[from] prost::DecodeError),
}
