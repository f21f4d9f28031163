//! Reads the host's memory, swap space and huge page pools.

use std::{collections::BTreeMap, path::Path};

use crate::pod::quantity;

/// Returns a value of `/proc/meminfo` in bytes, or 0 if it is missing.
pub(crate) fn read_meminfo(name: &str) -> i64 {
    meminfo_bytes(&std::fs::read_to_string("/proc/meminfo").unwrap_or_default(), name)
}

pub(crate) fn read_swap_bytes() -> i64 {
    read_meminfo("SwapTotal:")
}

/// Returns a value of the machine's or a NUMA node's `meminfo` in bytes, or 0 if it is missing.
pub(crate) fn meminfo_bytes(text: &str, name: &str) -> i64 {
    let value = text.split_whitespace().skip_while(|word| *word != name).nth(1);
    value.and_then(|kib| kib.parse::<i64>().ok()).map_or(0, |kib| kib.saturating_mul(1024))
}

/// Reads a `hugepages` directory of sysfs, and returns the bytes in each pool by resource name.
pub(crate) fn read_huge_pages(dir: &Path) -> BTreeMap<String, i64> {
    // A kernel without huge pages has no such directory.
    let Ok(entries) = std::fs::read_dir(dir) else { return BTreeMap::new() };
    entries.flatten().filter_map(|entry| read_pool(&entry.path())).collect()
}

/// Reads a directory such as `hugepages-2048kB`, and returns the pool's resource name and bytes.
fn read_pool(dir: &Path) -> Option<(String, i64)> {
    let name = dir.file_name()?.to_str()?;
    let page_kib: i64 = name.strip_circumfix("hugepages-", "kB")?.parse().ok()?;
    let page_bytes = page_kib.checked_mul(1024)?;
    let pages: i64 = std::fs::read_to_string(dir.join("nr_hugepages")).ok()?.trim().parse().ok()?;

    let resource = format!("hugepages-{}", quantity::from_bytes(page_bytes).0);
    Some((resource, pages.checked_mul(page_bytes)?))
}
