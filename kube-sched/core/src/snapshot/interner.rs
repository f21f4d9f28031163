//! A reference-counted interner that maps values to small integer IDs and reuses the IDs of unused values.

use std::hash::Hash;

use super::column::ChunkedCowVec;
use super::map::CowMap;

/// A copy-on-write interner: equal values get one ID, and forks share the storage.
#[derive(Debug)]
pub(crate) struct Interner<T> {
    ids: CowMap<T, u32>,
    /// The value of each ID; `None` for a free one.
    values: ChunkedCowVec<Option<Interned<T>>>,
    /// The released IDs, which are reused first so that vectors indexed by ID stay small.
    free: ChunkedCowVec<u32>,
}

#[derive(Debug, Clone)]
struct Interned<T> {
    value: T,
    ref_count: u32,
}

impl<T> Clone for Interner<T> {
    fn clone(&self) -> Self {
        Self { ids: self.ids.clone(), values: self.values.clone(), free: self.free.clone() }
    }
}

impl<T> Default for Interner<T> {
    fn default() -> Self {
        Self { ids: CowMap::default(), values: ChunkedCowVec::default(), free: ChunkedCowVec::default() }
    }
}

impl<T: Eq + Hash + Clone> Interner<T> {
    /// Returns the ID of `value` and increments its reference count.
    pub(crate) fn acquire(&mut self, value: &T) -> u32 {
        if let Some(&id) = self.ids.get(value) {
            if let Some(interned) = self.values.make_mut(id as usize) {
                interned.ref_count += 1;
            }
            return id;
        }

        let fresh = u32::try_from(self.values.len()).unwrap_or(u32::MAX);
        let id = self.free.pop().unwrap_or(fresh);
        *self.values.make_mut(id as usize) = Some(Interned { value: value.clone(), ref_count: 1 });
        self.ids.insert(value.clone(), id);
        id
    }

    /// Decrements the reference count of `id`, freeing the ID at zero.
    pub(crate) fn release(&mut self, id: u32) {
        let slot = self.values.make_mut(id as usize);
        let Some(Interned { value, ref_count }) = slot else { return };
        *ref_count -= 1;
        if *ref_count == 0 {
            let value = value.clone();
            *slot = None;
            self.ids.remove(&value);
            self.free.push(id);
        }
    }

    /// Returns the ID of `value`, if it is interned.
    pub(crate) fn find<Q: Eq + Hash + ?Sized>(&self, value: &Q) -> Option<u32>
    where
        T: std::borrow::Borrow<Q>,
    {
        self.ids.get(value).copied()
    }

    /// Returns the value with this ID.
    pub(crate) fn value(&self, id: u32) -> Option<&T> {
        self.values.get(id as usize)?.as_ref().map(|interned| &interned.value)
    }

    /// Returns the IDs in use.
    pub(crate) fn ids_in_use(&self) -> impl Iterator<Item = u32> {
        let used = self.values.iter().zip(0..).filter(|(value, _)| value.is_some());
        used.map(|(_, number)| number)
    }

    /// An exclusive upper bound on all IDs.
    pub(crate) fn id_bound(&self) -> usize {
        self.values.len()
    }
}
