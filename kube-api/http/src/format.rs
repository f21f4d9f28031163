//! The response formats, and the encoding of a single document in each.
#![expect(missing_docs, reason = "internal")]

use bytes::Bytes;
use kube_api_schema::json_writer::{self, FieldOrder};
use kube_api_schema::protobuf;
use serde_json::{Value, json};

/// The wire format of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum ResponseFormat {
    #[default]
    Json,
    Yaml,
    Protobuf,
    Cbor,
}

/// The self-described CBOR tag, which starts every CBOR document.
pub const CBOR_MAGIC: &[u8] = &[0xd9, 0xd9, 0xf7];

impl ResponseFormat {
    /// All formats, in order of preference for a client that accepts any.
    pub const ALL: [Self; 4] = [Self::Json, Self::Yaml, Self::Protobuf, Self::Cbor];

    /// Returns the format's media type.
    pub fn media_type(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Yaml => "application/yaml",
            Self::Protobuf => "application/vnd.kubernetes.protobuf",
            Self::Cbor => "application/cbor",
        }
    }

    /// Returns the media type of a watch stream, or `None` for YAML, which cannot be streamed.
    pub fn stream_type(self) -> Option<&'static str> {
        match self {
            Self::Json => Some("application/json"),
            Self::Yaml => None,
            Self::Protobuf => Some("application/vnd.kubernetes.protobuf;stream=watch"),
            Self::Cbor => Some("application/cbor-seq"),
        }
    }

    /// Encodes one document. Returns `None` if its kind cannot be encoded in this format.
    pub fn encode(self, value: &Value) -> Option<Bytes> {
        match self {
            Self::Json => Some(json_writer::to_line(value).into()),
            Self::Yaml => serde_saphyr::to_string(value).ok().map(Bytes::from),
            Self::Protobuf => protobuf::encode(value).map(Bytes::from),
            Self::Cbor => {
                let mut out = CBOR_MAGIC.to_vec();
                ciborium::into_writer(value, &mut out).ok()?;
                Some(out.into())
            }
        }
    }

    /// Encodes a watch event, including its framing.
    pub fn encode_watch_event(self, name: &str, object: &Value) -> Option<Bytes> {
        match self {
            Self::Protobuf => Some(protobuf::encode_watch_event(name, &protobuf::encode(object)?).into()),
            Self::Cbor => self.encode(&json!({"type": name, "object": object})),
            Self::Json | Self::Yaml => {
                let object = json_writer::to_vec(object, FieldOrder::BY_KIND);
                Some([b"{\"type\":\"", name.as_bytes(), b"\",\"object\":", &object, b"}\n"].concat().into())
            }
        }
    }
}
