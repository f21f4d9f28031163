//! Stored resources: what one or more versions of a kind share.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use kube_api_kinds::kinds::{Kind, Kinds};
use kube_api_storage::cache::Cache;

use super::converted::Converted;

/// Group and plural that objects are stored under; the group without a name is none.
pub(super) type Place = (Option<Cow<'static, str>>, Cow<'static, str>);

pub(super) fn place(kind: &Kind) -> Place {
    (Some(kind.storage.group.clone()).filter(|group| !group.is_empty()), kind.storage.plural.clone())
}

/// The versions that share a watch cache.
#[derive(Debug, Clone)]
pub(super) struct Resource {
    pub(super) versions: Vec<Arc<Kind>>,
    pub(super) cache: Cache,
    /// The same objects in versions that only a converter can make.
    pub(super) converted: Arc<Converted>,
}

impl Resource {
    /// Whether it is made for these very rows.
    pub(super) fn is_of(&self, versions: &[Arc<Kind>]) -> bool {
        let mut pairs = self.versions.iter().zip(versions);
        self.versions.len() == versions.len() && pairs.all(|(a, b)| Arc::ptr_eq(a, b))
    }

    /// Whether objects that are read by another row are the same.
    pub(super) fn reads_as(&self, reader: &Kind) -> bool {
        let kind = self.cache.kind();
        kind.strategy.reading() == reader.strategy.reading()
            && kind.storage == reader.storage
            && kind.version == reader.version
            && kind.fields == reader.fields
    }

    /// Whether each of these versions shows objects as before: what was rewritten for one is kept with the objects.
    pub(super) fn shows_as(&self, versions: &[Arc<Kind>]) -> bool {
        versions.iter().all(|kind| {
            let before = self.versions.iter().find(|known| known.api_version() == kind.api_version());
            before.is_none_or(|before| before.strategy.open_api() == kind.strategy.open_api())
        })
    }
}

/// The kinds that have objects, by where these are; those that are `stored` in a version which is not served, too.
pub(super) fn by_place(kinds: &Kinds, stored: &[Arc<Kind>]) -> HashMap<Place, Vec<Arc<Kind>>> {
    let mut places: HashMap<Place, Vec<Arc<Kind>>> = HashMap::new();
    for kind in kinds.iter().chain(stored).filter(|kind| !kind.is_virtual) {
        let versions = places.entry(place(kind)).or_default();
        if !versions.iter().any(|known| Arc::ptr_eq(known, kind)) {
            versions.push(Arc::clone(kind));
        }
    }
    places
}
