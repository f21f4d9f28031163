//! Upstream's NodePort allocation bitmap, which API servers update by compare-and-swap.

use std::ops::RangeInclusive;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::text;
use kube_store::{PutRequest, Revision, Store, StoreExt, Swap};
use prost::Message;

const KEY: &str = "/registry/ranges/servicenodeports";

/// The protobuf envelope (`runtime.Unknown`) around a `RangeAllocation`.
#[derive(Clone, PartialEq, Message)]
struct ProtobufEnvelope {
    #[prost(message, optional, tag = "2")]
    allocation: Option<RangeAllocation>,
}

#[derive(Clone, PartialEq, Message)]
struct RangeAllocation {
    /// The port range, such as `30000-32767`.
    #[prost(string, tag = "2")]
    range: String,
    /// The bitmap as a big-endian integer whose lowest bit is the first port of the range.
    #[prost(bytes = "vec", tag = "3")]
    data: Vec<u8>,
}

/// The bitmap of allocated NodePorts.
#[derive(Debug)]
pub struct NodePortBitmap {
    allocation: RangeAllocation,
    /// The revision that a compare-and-swap of the bitmap expects. The store takes 0 to mean that there is none.
    revision: Revision,
}

impl NodePortBitmap {
    /// Reads the bitmap from the store, or returns an empty bitmap for `range` if none is stored.
    pub async fn read(store: &dyn Store, range: &RangeInclusive<u16>) -> Result<Self> {
        let Some(kv) = store.get(KEY).await? else {
            let range = format!("{}-{}", range.start(), range.end());
            return Ok(Self { allocation: RangeAllocation { range, data: Vec::new() }, revision: 0 });
        };
        let allocation = decode(&kv.value).map_err(|error| {
            tracing::debug!(%error, "failed to decode the NodePort bitmap");
            Error::internal(format!("{KEY} is no RangeAllocation"))
        })?;
        Ok(Self { allocation, revision: kv.mod_revision })
    }

    /// Whether the port is in the bitmap's range and not allocated.
    pub fn is_free(&self, port: i64) -> bool {
        let Some(bit) = self.bit_index(port) else { return false };
        // The integer has no leading zeros, so a byte that is missing has only free ports.
        let byte = self.allocation.data.iter().rev().nth(bit / 8).copied().unwrap_or(0);
        byte & (1 << (bit % 8)) == 0
    }

    /// Allocates or releases a port. Returns `false` if the bitmap is unchanged.
    pub async fn set(
        store: &dyn Store,
        range: &RangeInclusive<u16>,
        port: i64,
        is_allocated: bool,
    ) -> Result<bool> {
        loop {
            let mut ports = Self::read(store, range).await?;
            let Some(bit) = ports.bit_index(port) else { return Ok(false) };
            let was_allocated = !ports.is_free(port);
            if was_allocated == is_allocated {
                return Ok(false);
            }

            // The integer is big-endian, so it grows at the front.
            let data = &mut ports.allocation.data;
            data.reverse();
            data.resize(data.len().max(bit / 8 + 1), 0);
            data[bit / 8] ^= 1 << (bit % 8);
            data.reverse();

            let value = serde_json::json!({
                "kind": "RangeAllocation",
                "apiVersion": "v1",
                "metadata": {},
                "range": ports.allocation.range,
                "data": STANDARD.encode(data),
            });
            let put = PutRequest::new(KEY, value.to_string());
            if let Swap::Done(_) = store.put_if(put, ports.revision).await? {
                return Ok(true);
            }
        }
    }

    /// Returns the port's position in the bitmap, or `None` if it is outside the range.
    fn bit_index(&self, port: i64) -> Option<usize> {
        let (first, last) = self.allocation.range.split_once('-')?;
        let first = first.parse::<u16>().ok()?;
        let last = last.parse::<u16>().ok()?;
        let port = u16::try_from(port).ok()?;
        if (first..=last).contains(&port) { Some(usize::from(port - first)) } else { None }
    }
}

/// Decodes a `RangeAllocation` from protobuf or JSON. Upstream writes protobuf and reads both.
fn decode(value: &[u8]) -> std::result::Result<RangeAllocation, BitmapDecodeError> {
    if let Some(envelope) = value.strip_prefix(b"k8s\0") {
        return ProtobufEnvelope::decode(envelope)?.allocation.ok_or(BitmapDecodeError::EmptyEnvelope);
    }

    let object: serde_json::Value = serde_json::from_slice(value)?;
    let range = text(&object, "/range").to_owned();
    let data = STANDARD.decode(text(&object, "/data"))?;
    Ok(RangeAllocation { range, data })
}

/// The stored value is not a `RangeAllocation`.
#[derive(Debug, thiserror::Error)]
enum BitmapDecodeError {
    #[error(transparent)]
    Protobuf(#[from] prost::DecodeError),
    #[error("the protobuf envelope holds no object")]
    EmptyEnvelope,
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Base64(#[from] base64::DecodeError),
}
