//! Encodes Range responses incrementally, so that a large one is not copied into memory as a whole.

use bytes::BytesMut;
use prost::Message;
use prost::encoding::message;

use super::messages::GRPC_PREFIX_LEN;
use super::unary::put_prefix;
use crate::etcd::r#gen::etcdserverpb as pb;

/// The number of bytes encoded at a time: several HTTP/2 frames, but little extra memory.
const CHUNK_BYTES: usize = 64 << 10;

/// Encodes a Range response in chunks, so that keys and values are shared with the store until they are sent.
pub(super) struct RangeResponseEncoder {
    length: usize,
    /// The response without its key-values. It is encoded first, and is `None` afterwards.
    head: Option<pb::RangeResponse>,
    kvs: std::vec::IntoIter<pb::KeyValue>,
}

impl RangeResponseEncoder {
    pub(super) fn new(mut response: pb::RangeResponse) -> Self {
        let kvs = std::mem::take(&mut response.kvs);
        let encoded: usize = kvs.iter().map(|kv| message::encoded_len(KVS_FIELD, kv)).sum();
        Self { length: response.encoded_len() + encoded, head: Some(response), kvs: kvs.into_iter() }
    }

    /// Whether the response fits in one chunk.
    pub(super) fn is_single_chunk(&self) -> bool {
        self.length <= CHUNK_BYTES
    }

    /// Encodes the next chunk into `buffer`. Returns `false` when nothing is left.
    pub(super) fn encode_chunk(&mut self, buffer: &mut BytesMut) -> bool {
        if let Some(head) = self.head.take() {
            buffer.reserve(GRPC_PREFIX_LEN + self.length.min(CHUNK_BYTES));
            put_prefix(buffer, self.length);
            // Protobuf allows any field order, so all other fields are written before the key-values.
            head.encode_raw(buffer);
        } else {
            buffer.reserve(CHUNK_BYTES);
        }
        while buffer.len() < CHUNK_BYTES
            && let Some(kv) = self.kvs.next()
        {
            message::encode(KVS_FIELD, &kv, buffer);
        }
        !buffer.is_empty()
    }
}

/// The protobuf field number of `RangeResponse.kvs`.
const KVS_FIELD: u32 = 2;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunked_range_response_decodes_to_original() {
        let kv = |n: usize| pb::KeyValue {
            key: format!("key-{n}").into(),
            value: vec![7; n * 100].into(),
            mod_revision: 1 << n,
            ..Default::default()
        };
        for keys in [0, 1, 60] {
            let header = Some(pb::ResponseHeader { revision: 7, ..Default::default() });
            let response =
                pb::RangeResponse { header, kvs: (0..keys).map(kv).collect(), more: true, count: 70 };
            let mut encoder = RangeResponseEncoder::new(response.clone());
            assert_eq!(encoder.is_single_chunk(), keys < 60);
            let mut all = Vec::new();
            let mut chunk = BytesMut::new();
            while encoder.encode_chunk(&mut chunk) {
                assert!(chunk.len() < CHUNK_BYTES + 6100);
                all.extend_from_slice(&chunk.split());
            }
            assert_eq!(all.get(1..5), Some(&u32::to_be_bytes(response.encoded_len() as u32)[..]));
            assert_eq!(pb::RangeResponse::decode(&all[GRPC_PREFIX_LEN..]).unwrap(), response);
        }
    }
}
