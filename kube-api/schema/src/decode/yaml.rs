//! Decodes YAML with the same visitor and memory budget as JSON.

use kube_api_values::yaml::{Document, Error};

use super::{DecodeError, Decoded};
use crate::json_reader::JsonDecodeState;

pub(super) fn decode(body: &[u8]) -> Result<Decoded, DecodeError> {
    let document = Document::from_slice(body).map_err(to_decode_error)?;
    let state = JsonDecodeState::default();
    let value = state.deserialize_value(document.deserializer()).map_err(to_decode_error)?;
    Ok(Decoded { value, duplicates: state.duplicates.into_inner() })
}

fn to_decode_error(error: Error) -> DecodeError {
    if error.is_too_large() { DecodeError::TooLarge } else { DecodeError::Yaml(format!("yaml: {error}")) }
}
