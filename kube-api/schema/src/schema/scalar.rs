//! Type-checks scalars and converts them to canonical form.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use kube_api_values::quantity::Quantity;
use serde_json::Value;

use super::check::CheckError;
use super::node::Type;
use super::walk::SchemaCheckResult;

/// The Unix seconds of Go's zero time (year 1), which means unset.
const GO_ZERO_TIME: i64 = -62_135_596_800;

pub(super) fn matches_scalar_type(ty: &Type, value: &Value) -> bool {
    match ty {
        Type::String => value.is_string(),
        Type::Bool => value.is_boolean(),
        Type::Int32 => fits_i32(value),
        Type::Int64 => value.as_i64().is_some(),
        Type::Number => value.is_number(),
        Type::IntOrString => value.is_string() || fits_i32(value),
        Type::Object => value.is_object(),
        _ => true,
    }
}

fn fits_i32(value: &Value) -> bool {
    value.as_i64().is_some_and(|n| i32::try_from(n).is_ok())
}

/// The form in which quantities are rewritten.
#[derive(Clone, Copy, Default)]
pub(super) enum QuantityForm {
    /// The form that clients see, which keeps a quantity's format.
    #[default]
    Canonical,
    /// A plain number of nano-units, so that `1Gi` and `1073741824` become equal despite their different formats.
    Nanos,
}

pub(super) fn canonical_quantity(value: &mut Value, form: QuantityForm) -> SchemaCheckResult {
    let parsed = match &*value {
        Value::String(text) => text.trim().parse::<Quantity>(),
        other => other.to_string().parse(),
    };
    let quantity = parsed.map_err(|error| CheckError::Type(error.to_string()))?;

    *value = match form {
        QuantityForm::Canonical => quantity.to_string().into(),
        QuantityForm::Nanos => format!("{}n", quantity.nanos()).into(),
    };
    Ok(())
}

/// Rewrites a timestamp in UTC, with the precision of `ty`, which is `Time` or `MicroTime`.
pub(super) fn canonical_time(value: &mut Value, ty: &Type) -> SchemaCheckResult {
    let Value::String(text) = value else {
        let message = "json: cannot unmarshal value into Go value of type string";
        return Err(CheckError::Type(message.to_owned()));
    };

    let is_micro = matches!(ty, Type::MicroTime);
    let Ok(time) = text.parse::<Timestamp>() else {
        // The message is that of Go's parser, so the parser's own error has no place in it.
        let layout = if is_micro { "2006-01-02T15:04:05.000000Z07:00" } else { "2006-01-02T15:04:05Z07:00" };
        let message = format!("parsing time \"{text}\" as \"{layout}\": cannot parse \"{text}\" as \"2006\"");
        return Err(CheckError::Type(message));
    };
    if time.as_second() == GO_ZERO_TIME {
        *value = Value::Null;
        return Ok(());
    }

    // Nearly all timestamps are already in canonical form.
    if !is_micro && is_canonical_time(text) {
        return Ok(());
    }
    let format = if is_micro { "%Y-%m-%dT%H:%M:%S.%6fZ" } else { "%Y-%m-%dT%H:%M:%SZ" };
    *text = time.strftime(format).to_string();
    Ok(())
}

/// Whether a valid timestamp has the form `2006-01-02T15:04:05Z`. A leap second is not canonical, and becomes
/// the preceding second.
fn is_canonical_time(text: &str) -> bool {
    matches!(
        text.as_bytes(),
        [_, _, _, _, b'-', _, _, b'-', _, _, b'T', _, _, b':', _, _, b':', ..=b'5', _, b'Z']
    )
}

/// Rewrites base64 in canonical form, since Go accepts more variants than it emits.
pub(super) fn canonical_bytes(text: &mut String) -> SchemaCheckResult {
    if STANDARD.decode(&*text).is_err() {
        let bytes =
            kube_api_values::base64::decode(text).map_err(|error| CheckError::Type(error.to_string()))?;
        *text = STANDARD.encode(bytes);
    }
    Ok(())
}
