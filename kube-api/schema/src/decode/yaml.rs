//! YAML through the same visitor as JSON, within budgets.

use kube_api_compat::yaml::{Document, Error};

use super::json::Found;
use super::{DecodeError, Decoded};

pub(super) fn decode(body: &[u8]) -> Result<Decoded, DecodeError> {
    let (document, found) = (Document::from_slice(body).map_err(refused)?, Found::default());
    let value = found.value(document.deserializer()).map_err(refused)?;
    Ok(Decoded { value, duplicates: found.duplicates.into_inner() })
}

fn refused(error: Error) -> DecodeError {
    if error.is_too_large() { DecodeError::TooLarge } else { DecodeError::Yaml(format!("yaml: {error}")) }
}
