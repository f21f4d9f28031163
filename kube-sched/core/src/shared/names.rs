//! A string interner for names that many objects share.

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;

use super::sweep::InternerGcThreshold;

/// Interns strings, and periodically drops those that have no other reference.
#[derive(Debug, Default)]
pub(crate) struct NameInterner {
    interned: HashSet<Arc<str>>,
    sweep: InternerGcThreshold,
}

impl NameInterner {
    /// Returns the shared copy of `name`, inserting it if necessary.
    pub(crate) fn intern(&mut self, name: &str) -> Arc<str> {
        if let Some(interned) = self.interned.get(name) {
            return Arc::clone(interned);
        }
        if self.sweep.is_due(self.interned.len()) {
            self.interned.retain(|name| Arc::strong_count(name) > 1);
            self.sweep.reset(self.interned.len());
        }
        let name: Arc<str> = name.into();
        self.interned.insert(Arc::clone(&name));
        name
    }
}

/// Appends `:latest` to an image name that has no tag.
#[must_use]
pub(crate) fn normalized_image(name: &str) -> Cow<'_, str> {
    // A colon before the last slash belongs to the registry's port.
    if name.rfind(':') <= name.rfind('/') { format!("{name}:latest").into() } else { name.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_interner_deduplicates_and_drops_unused_names() {
        let mut names = NameInterner::default();
        let kept = names.intern("kept");
        for number in 0..10_000 {
            names.intern(&number.to_string());
            assert!(names.interned.len() <= 1_000);
        }
        assert!(Arc::ptr_eq(&kept, &names.intern("kept")));
    }
}
