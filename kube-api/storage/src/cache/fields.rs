//! Objects by the value of a field, so that a kubelet's list of its pods, or of one Secret, does not look at all others.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use bytes::Bytes;
use kube_api_kinds::kinds::Kind;

use super::entry::Entry;
use super::filter::Filter;

/// Fewer objects are looked through.
const FEW: usize = 256;

/// An index for each field that a selector has asked for; a kind has only a few selectable fields.
#[derive(Debug, Default)]
pub(super) struct Fields(Vec<Index>);

#[derive(Debug)]
struct Index {
    kind: Arc<Kind>,
    field: String,
    hasher: RandomState,
    /// The hash of the value, and the key.
    keys: BTreeSet<(u64, Bytes)>,
}

impl Index {
    fn row(&self, entry: &Entry) -> (u64, Bytes) {
        (self.hasher.hash_one(entry.field(&self.kind, &self.field)), entry.key.clone())
    }
}

impl Fields {
    /// Takes note of what an object has become.
    pub(super) fn replace(&mut self, before: Option<&Arc<Entry>>, after: Option<&Arc<Entry>>) {
        for index in &mut self.0 {
            let [before, after] = [before, after].map(|entry| entry.map(|entry| index.row(entry)));
            if before != after {
                before.inspect(|row| _ = index.keys.remove(row));
                index.keys.extend(after);
            }
        }
    }

    /// The keys of all objects that may match, in order; `None` if no index helps.
    pub(super) fn candidates<'a>(
        &mut self,
        filter: &Filter,
        all: impl ExactSizeIterator<Item = &'a Arc<Entry>>,
    ) -> Option<impl Iterator<Item = &Bytes>> {
        let (field, value) = filter.exact_field().filter(|_| all.len() > FEW)?;
        if self.0.iter().all(|index| index.field != field) {
            let (kind, field) = (Arc::clone(&filter.kind), field.to_owned());
            let index = Index { kind, field, hasher: RandomState::new(), keys: BTreeSet::new() };
            self.0.push(Index { keys: all.map(|entry| index.row(entry)).collect(), ..index });
        }
        let index = self.0.iter().find(|index| index.field == field)?;
        let value = index.hasher.hash_one(value);
        let rows = index.keys.range((value, filter.prefix.clone())..);
        Some(rows.take_while(move |(hash, _)| *hash == value).map(|(_, key)| key))
    }
}
