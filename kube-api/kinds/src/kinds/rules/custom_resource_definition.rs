//! The rules for CustomResourceDefinitions.

use super::BuiltinRules;
use crate::crd::check;

pub(super) fn rules() -> BuiltinRules {
    BuiltinRules {
        normalize: check::normalize_schemas,
        set_defaults: check::default,
        on_create: check::record_stored_version,
        on_update: |new, _| check::record_stored_version(new),
        is_valid_as_stored: check::is_valid_with_stored_rules,
        warnings: check::warnings,
        ..BuiltinRules::NONE
    }
}
