//! The formats and how one document is written in each.

use bytes::Bytes;
use kube_api_schema::protobuf;
use serde_json::{Value, json};

/// How an answer is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Format {
    #[default]
    Json,
    Yaml,
    Protobuf,
    Cbor,
}

/// CBOR that says what it is.
pub(super) const CBOR: &[u8] = &[0xd9, 0xd9, 0xf7];

impl Format {
    /// In the order in which they are offered to whoever takes anything.
    pub const ALL: [Self; 4] = [Self::Json, Self::Yaml, Self::Protobuf, Self::Cbor];

    /// The media type.
    pub fn media_type(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Yaml => "application/yaml",
            Self::Protobuf => "application/vnd.kubernetes.protobuf",
            Self::Cbor => "application/cbor",
        }
    }

    /// The media type of a watch; YAML has none.
    pub fn stream_type(self) -> Option<&'static str> {
        match self {
            Self::Json => Some("application/json"),
            Self::Yaml => None,
            Self::Protobuf => Some("application/vnd.kubernetes.protobuf;stream=watch"),
            Self::Cbor => Some("application/cbor-seq"),
        }
    }

    /// One document; `None` if its kind cannot be written like this.
    pub fn encode(self, value: &Value) -> Option<Bytes> {
        match self {
            Self::Json => Some(value.to_string().into()),
            Self::Yaml => serde_saphyr::to_string(value).ok().map(Bytes::from),
            Self::Protobuf => protobuf::encode(value).map(Bytes::from),
            Self::Cbor => {
                let mut out = CBOR.to_vec();
                ciborium::into_writer(value, &mut out).ok()?;
                Some(out.into())
            }
        }
    }

    /// An event of a watch with all that parts it from the next.
    pub fn event(self, name: &str, object: &Value) -> Option<Bytes> {
        match self {
            Self::Protobuf => Some(protobuf::event(name, &protobuf::encode(object)?).into()),
            Self::Cbor => self.encode(&json!({"type": name, "object": object})),
            Self::Json | Self::Yaml => {
                let mut line = json!({"type": name, "object": object}).to_string();
                line.push('\n');
                Some(line.into())
            }
        }
    }
}
