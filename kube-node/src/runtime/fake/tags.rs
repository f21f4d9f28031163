//! Labels and annotations at rest. A map takes a kilobyte, and thousands of containers are simulated in one process.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};

use crate::packed::{Model, Packed};

type Map = BTreeMap<String, String>;

/// The labels and the annotations of a sandbox or of a container.
#[derive(Debug)]
pub(super) struct Tags {
    marks: Marks,
    packed: Option<Packed>,
}

/// Three bits for each label, by which most of those that lack one are passed over unread.
#[derive(Debug, Clone, Copy)]
pub(super) struct Marks(u64);

impl Marks {
    pub(super) fn of(labels: &Map) -> Self {
        let hashes = labels.iter().map(|label| BuildHasherDefault::<DefaultHasher>::new().hash_one(label));
        let bits = hashes.flat_map(|hash| [0, 8, 16].map(|shift| 1 << ((hash >> shift) % 64)));
        Self(bits.fold(0, |all, bit| all | bit))
    }
}

impl Tags {
    pub(super) fn new(labels: &Map, annotations: &Map, model: &Model) -> Self {
        Self { marks: Marks::of(labels), packed: model.pack(&(labels, annotations)) }
    }

    /// `false` if one of the labels that these are the marks of is not here.
    pub(super) fn may_have(&self, wanted: Marks) -> bool {
        self.marks.0 & wanted.0 == wanted.0
    }

    /// Labels and annotations.
    pub(super) fn read(&self) -> (Map, Map) {
        self.packed.as_ref().map(Packed::read).unwrap_or_default()
    }
}
