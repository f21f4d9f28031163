//! Decoding of plugin arguments, and validation shared by several plugins.

mod selector;
mod shape;

#[cfg(test)]
mod tests;

use serde::de::DeserializeOwned;

use crate::Error;
use crate::field_error::{FieldError, FieldErrors};
use crate::framework::PluginArgs;

pub(super) use selector::check_affinity;
pub(super) use shape::{UtilizationShapePoint, check_shape};

/// Builds the error for arguments that cannot be decoded.
fn decode_error(plugin: &str, reason: String) -> Error {
    Error::PluginArgs { plugin: plugin.to_owned(), complaints: vec![FieldError::general(reason)] }
}

/// Returns `Error::PluginArgs` if there are any validation errors.
pub(super) fn errors_to_result(plugin: &str, errors: FieldErrors) -> Result<(), Error> {
    errors.into_result().map_err(|complaints| Error::PluginArgs { plugin: plugin.to_owned(), complaints })
}

/// Decodes arguments strictly: a field that is not in `fields` is rejected rather than silently ignored.
pub(super) fn decode<T: DeserializeOwned + Default>(
    plugin: &str,
    args: &PluginArgs,
    fields: &[&str],
) -> Result<T, Error> {
    if args.is_null() {
        return Ok(T::default());
    }
    let object = args.as_object().ok_or_else(|| decode_error(plugin, "not an object".to_owned()))?;
    for field in object.keys() {
        if !matches!(field.as_str(), "apiVersion" | "kind") && !fields.contains(&field.as_str()) {
            return Err(decode_error(plugin, format!("strict decoding error: unknown field {field:?}")));
        }
    }
    T::deserialize(args).map_err(|error| decode_error(plugin, error.to_string()))
}

/// Validates the arguments of a plugin that takes none, as most plugins do.
pub(super) fn check_no_args(plugin: &str, args: &PluginArgs) -> Result<(), Error> {
    #[derive(Default, serde::Deserialize)]
    struct EmptyArgs {}
    decode::<EmptyArgs>(plugin, args, &[]).map(drop)
}
