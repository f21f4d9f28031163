//! The sizes of large maps.
//!
//! A map without a size grows in the background, more slowly than a transaction fills it: that was two thirds of the kernel's time for a
//! quarter of a million endpoints. One with a size never grows; when it is full the kernel refuses, and the table is made anew.

use super::diff::Wanted;
use super::layout::map;

/// Frontends from which on sizes are worth their limit.
const MANY: usize = 4096;
/// A cluster may grow by this factor within them.
const GROWTH: usize = 4;

/// The most elements of those maps that grow with the cluster.
#[derive(Debug, Clone, Copy)]
pub(super) struct Room {
    frontends: usize,
    endpoints: usize,
}

impl Room {
    /// For a table that begins with these, if they are many.
    pub(super) fn for_all(wanted: &[Wanted]) -> Option<Self> {
        let (mut frontends, mut endpoints) = (0, 0);
        for change in wanted {
            let Wanted::Frontend(_, Some(wish)) = change else { continue };
            let targets = std::iter::once(&wish.frontend.target).chain(&wish.frontend.local);
            frontends += 1;
            endpoints += targets.map(|target| target.backends().len().max(1)).sum::<usize>();
        }
        (frontends >= MANY).then_some(Self { frontends: frontends * GROWTH, endpoints: endpoints * GROWTH })
    }

    pub(super) fn of(self, map: &str) -> Option<u32> {
        match map {
            map::SERVICES | map::ADDRESSES => self.frontends.try_into().ok(),
            map::ENDPOINTS => self.endpoints.try_into().ok(),
            _ => None,
        }
    }
}
