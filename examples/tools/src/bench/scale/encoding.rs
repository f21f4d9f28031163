//! Encodes requests, and decodes the few fields that the benchmark reads, in JSON or protobuf. Decoding whole
//! objects would cost the simulated nodes more CPU than the control plane uses.

use bytes::{Bytes, BytesMut};
use serde::Deserialize;
use serde_json::Value;

use super::objects::{PartialObject, PartialObjectMeta, PartialPodVolume, PartialStatusCondition};
use crate::store::wire::{self, ProtobufFieldValue};

/// The media type of a client's objects.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    Json,
    Protobuf,
}

#[derive(Deserialize)]
pub(super) struct ListPage {
    pub(super) metadata: PartialObjectMeta,
    pub(super) items: Vec<PartialObject>,
}

#[derive(Deserialize)]
pub(super) struct WatchEvent<'a> {
    #[serde(rename = "type")]
    pub(super) kind: &'a str,
    pub(super) object: PartialObject,
}

/// The size of the length that precedes each event of a protobuf watch.
const LENGTH_BYTES: usize = size_of::<u32>();

impl Encoding {
    pub(super) fn media_type(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Protobuf => "application/vnd.kubernetes.protobuf",
        }
    }

    /// Encodes an object. Protobuf needs its `apiVersion` and `kind`.
    pub(super) fn encode(self, object: &Value) -> Bytes {
        match self {
            Self::Json => object.to_string().into(),
            Self::Protobuf => kube_api_schema::protobuf::encode(object).unwrap_or_default().into(),
        }
    }

    pub(super) fn object(self, body: &[u8]) -> PartialObject {
        match self {
            Self::Json => serde_json::from_slice(body).unwrap_or_default(),
            Self::Protobuf => {
                let (kind, message) = open_envelope(body);
                object(kind, message)
            }
        }
    }

    /// Decodes a page of a list, or returns `None` for a `Status`.
    pub(super) fn list_page(self, body: &[u8]) -> Option<ListPage> {
        if self == Self::Json {
            return serde_json::from_slice(body).ok();
        }
        let (kind, list) = open_envelope(body);
        let kind = kind.strip_suffix(b"List")?;
        let list_meta = field(list, 1);
        let metadata = PartialObjectMeta {
            resource_version: text(list_meta, 2),
            r#continue: text(list_meta, 3),
            ..PartialObjectMeta::default()
        };
        Some(ListPage { metadata, items: repeated(list, 2, |item| object(kind, item)) })
    }

    /// Removes the first event from the received bytes of a watch, if it is complete.
    pub(super) fn split_event(self, unread: &mut BytesMut) -> Option<BytesMut> {
        let length = match self {
            Self::Json => memchr::memchr(b'\n', unread)? + 1,
            Self::Protobuf => {
                LENGTH_BYTES + usize::try_from(u32::from_be_bytes(*unread.first_chunk()?)).ok()?
            }
        };
        (length <= unread.len()).then(|| unread.split_to(length))
    }

    pub(super) fn event(self, frame: &[u8]) -> Option<WatchEvent<'_>> {
        if self == Self::Json {
            return serde_json::from_slice(frame).ok();
        }
        let event = frame.get(LENGTH_BYTES..)?;
        let kind = std::str::from_utf8(field(event, 1)).ok().filter(|kind| !kind.is_empty())?;
        Some(WatchEvent { kind, object: self.object(field(field(event, 2), 1)) })
    }
}

/// Returns the kind and the message in a `runtime.Unknown`.
fn open_envelope(body: &[u8]) -> (&[u8], &[u8]) {
    let envelope = body.strip_prefix(b"k8s\0").unwrap_or_default();
    (field(field(envelope, 1), 2), field(envelope, 2))
}

/// Decodes the metadata of an object, and the spec and status fields of a Pod or Node.
fn object(kind: &[u8], message: &[u8]) -> PartialObject {
    let mut object = PartialObject { metadata: metadata(field(message, 1)), ..PartialObject::default() };
    let spec = field(message, 2);
    let status = field(message, 3);
    let condition = |one: &[u8]| PartialStatusCondition { r#type: text(one, 1), status: text(one, 2) };
    match kind {
        b"Pod" => {
            object.spec.volumes = repeated(spec, 1, |volume| PartialPodVolume { name: text(volume, 1) });
            object.spec.node_name = text(spec, 10);
            object.status.phase = text(status, 1);
            object.status.conditions = repeated(status, 2, condition);
        }
        b"Node" => object.status.conditions = repeated(status, 4, condition),
        _ => {}
    }
    object
}

fn metadata(message: &[u8]) -> PartialObjectMeta {
    let mut metadata = PartialObjectMeta {
        name: text(message, 1),
        namespace: text(message, 3),
        uid: text(message, 5),
        resource_version: text(message, 6),
        deletion_timestamp: (!field(message, 9).is_empty()).then(String::new),
        ..PartialObjectMeta::default()
    };
    let waves = repeated(message, 11, |label| (field(label, 1) == b"wave").then(|| text(label, 2)));
    metadata.labels.wave = waves.into_iter().flatten().next().unwrap_or_default();
    metadata
}

fn field(message: &[u8], number: u64) -> &[u8] {
    wire::bytes(message, number).unwrap_or_default()
}

fn text(message: &[u8], number: u64) -> String {
    String::from_utf8_lossy(field(message, number)).into_owned()
}

/// Decodes the values of a repeated field. A malformed message has none.
fn repeated<T>(message: &[u8], number: u64, decode: impl Fn(&[u8]) -> T) -> Vec<T> {
    let mut all = Vec::new();
    let read = wire::fields(message, |found, value| {
        if let (true, ProtobufFieldValue::Bytes(bytes)) = (found == number, value) {
            all.push(decode(bytes));
        }
        Ok(())
    });
    read.map(|()| all).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn protobuf_and_json_decode_to_same_fields() {
        let pod = json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": "p", "namespace": "n", "uid": "u", "resourceVersion": "7", "labels": {"a": "b", "wave": "first"}},
            "spec": {"nodeName": "node-1", "volumes": [{"name": "config-a"}]},
            "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}});
        let list = json!({"apiVersion": "v1", "kind": "PodList", "metadata": {"resourceVersion": "9"}, "items": [pod]});
        for object in [&pod, &super::super::objects::node(1)] {
            let [json, protobuf] =
                [Encoding::Json, Encoding::Protobuf].map(|one| one.object(&one.encode(object)));
            assert!(json == protobuf && protobuf.is_ready());
        }
        let page = Encoding::Protobuf.list_page(&Encoding::Protobuf.encode(&list)).unwrap();
        assert!(
            page.metadata.revision() == 9
                && page.items == [Encoding::Json.object(&Encoding::Json.encode(&pod))]
        );
    }
}
