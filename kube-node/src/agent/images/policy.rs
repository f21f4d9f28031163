//! Selects the images to garbage collect. Does no I/O.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};

use crate::{
    host::availability::Availability,
    seam::{ContainerStatus, ImageStatus},
};

/// The high threshold that disables the removal of images to free space.
pub(super) const DISABLED_PERCENT: u8 = 100;

/// When an image was first detected and last used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::agent) struct ImageRecord {
    /// When the image was first detected.
    pub(super) first_detected: Timestamp,
    /// When a container that uses the image was last seen.
    pub(super) last_used: Option<Timestamp>,
}

/// Returns the bytes to free to bring disk usage down to `low` percent, or `None` if usage is below `high` percent.
pub(super) fn bytes_to_free(disk: Availability, high: u8, low: u8) -> Option<u64> {
    // A filesystem that reports no capacity is never considered full.
    if high >= DISABLED_PERCENT || disk.capacity == 0 {
        return None;
    }

    let used = disk.capacity.saturating_sub(disk.available);
    let target = percent_of(disk.capacity, low);
    if used < percent_of(disk.capacity, high) || used <= target {
        return None;
    }
    Some(used - target)
}

/// Returns whether any container, running or exited, uses this image.
pub(super) fn is_used(image: &ImageStatus, containers: &[ContainerStatus]) -> bool {
    containers
        .iter()
        .any(|container| has_name(image, &container.image_ref) || has_name(image, &container.image))
}

/// Returns the removable images, least recently used first. Images younger than `min_age` are kept, because
/// they may have been pulled for a container that is being created.
///
/// `now` must be the time at which `records` were last updated, because the images in use are those with that
/// `last_used`.
pub(super) fn removable_images<'a>(
    images: &'a [ImageStatus],
    records: &BTreeMap<String, ImageRecord>,
    now: Timestamp,
    min_age: SignedDuration,
) -> Vec<&'a ImageStatus> {
    let mut removable = Vec::new();
    for image in images {
        let Some(record) = records.get(&image.id) else { continue };
        let is_in_use = record.last_used == Some(now);
        if !image.pinned && !is_in_use && now.duration_since(record.first_detected) >= min_age {
            removable.push((record, image));
        }
    }

    // `None` sorts first, so the images that were never used go first.
    removable.sort_by_key(|(record, _)| (record.last_used, record.first_detected));
    removable.into_iter().map(|(_, image)| image).collect()
}

/// Returns whether `name` is the image's ID, or one of its digests or tags.
fn has_name(image: &ImageStatus, name: &str) -> bool {
    image.id == name || image.repo_digests.iter().chain(&image.repo_tags).any(|known| known == name)
}

fn percent_of(capacity: u64, percent: u8) -> u64 {
    // The product may not fit into 64 bits.
    (u128::from(capacity) * u128::from(percent) / 100) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_gc_frees_down_to_low_threshold() {
        let check = |used: u64, high: u8, low: u8, expected: Option<u64>| {
            let disk = Availability { available: 1000 - used, capacity: 1000 };
            assert_eq!(bytes_to_free(disk, high, low), expected, "{used} of 1000, {high}/{low}");
        };
        check(849, 85, 80, None);
        check(850, 85, 80, Some(50));
        check(1000, 85, 80, Some(200));
        check(1000, 100, 80, None);
        check(0, 0, 0, None);
        assert_eq!(bytes_to_free(Availability::default(), 85, 80), None);
        assert_eq!(bytes_to_free(Availability { available: 0, capacity: u64::MAX }, 85, 0), Some(u64::MAX));
    }

    #[test]
    fn image_gc_selects_lru_and_skips_pinned_and_recent_images() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let image = |id: &str| ImageStatus { id: id.to_owned(), ..ImageStatus::default() };
        let mut images =
            ["new", "never-2", "used-10", "pinned", "used-20", "never-1", "busy", "unknown"].map(image);
        images[3].pinned = true;
        let seen =
            |first, used: Option<i64>| ImageRecord { first_detected: at(first), last_used: used.map(at) };
        let seen: BTreeMap<String, ImageRecord> = [
            ("new", seen(91, None)),
            ("never-2", seen(2, None)),
            ("used-10", seen(0, Some(10))),
            ("pinned", seen(0, None)),
            ("used-20", seen(0, Some(20))),
            ("never-1", seen(1, None)),
            ("busy", seen(0, Some(100))),
        ]
        .map(|(id, seen)| (id.to_owned(), seen))
        .into();
        let found = removable_images(&images, &seen, at(100), SignedDuration::from_secs(10));
        let found: Vec<&str> = found.iter().map(|image| &*image.id).collect();
        assert_eq!(found, ["never-1", "never-2", "used-10", "used-20"]);
    }
}
