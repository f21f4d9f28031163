//! Definitions of custom resources.

use super::Rules;
use crate::crd::check;

pub(super) fn rules() -> Rules {
    Rules {
        shape: check::shape,
        default: check::default,
        create: check::note_stored,
        update: |new, _| check::note_stored(new),
        warnings: check::warnings,
        ..Rules::NONE
    }
}
