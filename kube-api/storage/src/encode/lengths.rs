//! How long objects are in protobuf, which says the length of a list before its items.

use std::sync::atomic::{AtomicU32, Ordering};

use crate::request::Form;

/// The lengths of one object, as far as somebody asked for them: as it is, and of its metadata.
#[derive(Debug, Default)]
pub(crate) struct Lengths([AtomicU32; 2]);

impl Lengths {
    /// The length in this form, which `measure` finds out once.
    pub(super) fn of(&self, form: Form, measure: impl FnOnce() -> usize) -> u64 {
        let [whole, metadata] = &self.0;
        let known = if form == Form::Metadata { metadata } else { whole };
        let length = match known.load(Ordering::Relaxed) {
            // Nothing takes no bytes at all in a list: nobody asked yet, or it cannot be read.
            0 => u32::try_from(measure()).unwrap_or(u32::MAX),
            length => length,
        };
        known.store(length, Ordering::Relaxed);
        length.into()
    }
}
