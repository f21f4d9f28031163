//! State that exists once for each IP family.

use crate::Family;

/// One value for IPv4 and one for IPv6.
#[derive(Debug, Default)]
pub(super) struct PerFamily<T> {
    v4: T,
    v6: T,
}

impl<T> PerFamily<T> {
    pub(super) fn from_fn(create: impl Fn(Family) -> T) -> Self {
        Self { v4: create(Family::V4), v6: create(Family::V6) }
    }

    pub(super) fn get(&self, family: Family) -> &T {
        match family {
            Family::V4 => &self.v4,
            Family::V6 => &self.v6,
        }
    }

    /// Returns each family with its value, IPv4 first.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (Family, &mut T)> {
        [(Family::V4, &mut self.v4), (Family::V6, &mut self.v6)].into_iter()
    }
}
