//! Descriptions of pods that were stored before a default existed.
//!
//! An update brings today's defaults. In a description of pods each of them would be a change, and a change means other pods,
//! though nobody asked for any. So a description that differs from the stored one by nothing but defaults stays as it is.

use kube_api_schema::pointer::Reach;
use kube_api_schema::schema::FieldValidation;
use serde_json::Value;

use super::{Rules, Strategy};

/// Puts back the part of `old` at this place if the new one means the same.
pub(super) fn keep(rules: &Rules, place: &str, new: &mut Value, old: &Value) {
    let Some(then) = old.at(place) else { return };
    if new.at(place) == Some(then) {
        return;
    }
    // The way of the new object: what its shape drops, and what defaults add.
    let mut filled = old.clone();
    if let Some(schema) = &rules.schema {
        _ = schema.check(&mut filled, &[], FieldValidation::Ignore);
    }
    rules.default(&mut filled);
    if let (Some(now), Some(filled)) = (new.pointer_mut(place), filled.at(place))
        && now == filled
    {
        now.clone_from(then);
    }
}
