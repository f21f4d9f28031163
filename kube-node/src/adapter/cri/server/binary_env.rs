//! Accepts environment variables that are not UTF-8. A kubelet sends a Secret's bytes as they are, but the
//! generated `KeyValue` holds a string, so that decoding would fail the whole request.

use bytes::Bytes;
use prost::encoding::{self, DecodeContext, WireType};

use crate::container::env::decode_value;

/// The field numbers of `config`, `envs` and `value`, from `CreateContainerRequest` down.
const VALUE_PATH: [u32; 3] = [2, 6, 2];

/// Returns an encoded `CreateContainerRequest` in which all values of variables are UTF-8. A malformed request
/// is returned unchanged, for its decoder to reject.
pub(super) fn sanitize(request: Bytes) -> Bytes {
    rewrite(&request, &VALUE_PATH).map_or(request, Bytes::from)
}

/// Copies a message, and replaces the invalid bytes of the strings at `path`.
fn rewrite(mut message: &[u8], path: &[u32]) -> Option<Vec<u8>> {
    let Some((target, below)) = path.split_first() else { return Some(decode_value(message).into_bytes()) };
    let mut rewritten = Vec::with_capacity(message.len());
    while !message.is_empty() {
        let field = message;
        let (tag, wire_type) = encoding::decode_key(&mut message).ok()?;
        if tag == *target && wire_type == WireType::LengthDelimited {
            let length = prost::decode_length_delimiter(&mut message).ok()?;
            let (value, rest) = message.split_at_checked(length)?;
            encoding::bytes::encode(tag, &rewrite(value, below)?, &mut rewritten);
            message = rest;
        } else {
            encoding::skip_field(wire_type, tag, &mut message, DecodeContext::default()).ok()?;
            rewritten.extend_from_slice(&field[..field.len() - message.len()]);
        }
    }
    Some(rewritten)
}

#[cfg(test)]
mod tests {
    use cri_client::v1;
    use prost::Message;

    use super::*;

    fn request(value: &str) -> v1::CreateContainerRequest {
        let envs = [("A", "é"), ("KEY", value)]
            .map(|(key, value)| v1::KeyValue { key: key.into(), value: value.into() });
        let config = v1::ContainerConfig { envs: envs.into(), tty: true, ..Default::default() };
        v1::CreateContainerRequest { pod_sandbox_id: "s".into(), config: Some(config), sandbox_config: None }
    }

    #[test]
    fn each_invalid_byte_of_env_value_is_replaced() {
        let mut encoded = request("1234z").encode_to_vec();
        let at = encoded.windows(4).position(|bytes| bytes == b"1234").unwrap();
        encoded[at..at + 4].copy_from_slice(b"\xffa\xe2\x82");
        let decoded = v1::CreateContainerRequest::decode(sanitize(encoded.into())).unwrap();
        assert_eq!(decoded, request("\u{fffd}a\u{fffd}\u{fffd}z"));
    }

    #[test]
    fn truncated_request_is_left_to_decoder() {
        let truncated = Bytes::from(request("value").encode_to_vec()).slice(..9);
        assert_eq!(sanitize(truncated.clone()), truncated);
    }
}
