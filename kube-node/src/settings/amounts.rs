//! Amounts and thresholds in the words of a `KubeletConfiguration`.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::{document::Pairs, invalid};
use crate::{Capacity, EvictionHard, EvictionSoft, Result, pod::quantity};

/// Upstream's thresholds.
const DEFAULTS: [(&str, &str); 5] = [
    ("imagefs.available", "15%"),
    ("imagefs.inodesFree", "5%"),
    ("memory.available", "100Mi"),
    ("nodefs.available", "10%"),
    ("nodefs.inodesFree", "5%"),
];

/// `NAME=VALUE,…` as on a command line.
fn line(pairs: &Pairs, between: char) -> String {
    let pairs: Vec<String> = pairs.iter().map(|(name, value)| format!("{name}{between}{value}")).collect();
    pairs.join(",")
}

/// Thresholds; `merge` adds upstream's of signals that are not named.
pub(super) fn hard(thresholds: Option<&Pairs>, merge: bool) -> Result<EvictionHard> {
    let Some(thresholds) = thresholds else { return Ok(EvictionHard::default()) };
    let mut thresholds = thresholds.clone();
    for (signal, least) in DEFAULTS.into_iter().filter(|_| merge) {
        thresholds.entry(signal.to_owned()).or_insert_with(|| least.to_owned());
    }
    line(&thresholds, '<').parse()
}

pub(super) fn soft(thresholds: &Pairs, times: &Pairs) -> Result<EvictionSoft> {
    EvictionSoft::new(&line(thresholds, '<'), &line(times, '='))
}

/// Whole units.
pub(super) fn whole(field: &str, text: &str) -> Result<i64> {
    let amount = quantity::parse(&Quantity(text.to_owned())).filter(|amount| *amount >= 0);
    amount.ok_or_else(|| invalid(format!("invalid configuration: {field}: {text:?} is not a quantity")))
}

/// What two fields keep back from pods. The number is of process IDs.
pub(super) fn reserved(fields: [(&str, &Pairs); 2]) -> Result<(Capacity, u32)> {
    let (mut all, mut pids) = (Capacity::default(), 0);
    for (field, amounts) in fields {
        for (resource, text) in amounts {
            let amount = whole(field, text)?;
            let kept = match resource.as_str() {
                "cpu" => {
                    let millis = quantity::millis(&Quantity(text.clone()));
                    all.cpu_millis = all.cpu_millis.saturating_add(millis);
                    continue;
                }
                "memory" => &mut all.memory_bytes,
                "ephemeral-storage" => &mut all.disk_bytes,
                "pid" => &mut pids,
                _ => {
                    return Err(invalid(format!(
                        "invalid configuration: {field}: cannot reserve {resource:?}"
                    )));
                }
            };
            *kept = kept.saturating_add(amount);
        }
    }
    Ok((all, u32::try_from(pids).unwrap_or(u32::MAX)))
}
