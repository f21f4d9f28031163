//! Networks of the machine that lie in the ranges of cluster IPs.

use std::collections::BTreeSet;

use ipnet::IpNet;
use tokio::sync::watch;

/// The addresses of `ranges` that are in none of `holes`, sorted.
pub(super) fn without(ranges: impl Iterator<Item = IpNet>, holes: &[IpNet]) -> Vec<IpNet> {
    let (mut open, mut left): (Vec<_>, _) = (ranges.collect(), BTreeSet::new());
    while let Some(range) = open.pop() {
        if holes.iter().any(|hole| hole.contains(&range)) {
            continue;
        }
        match holes.iter().any(|hole| range.contains(hole)) {
            true => open.extend(range.subnets(range.prefix_len() + 1).into_iter().flatten()),
            false => _ = left.insert(range),
        }
    }
    left.into_iter().collect()
}

/// Waits for the next value; for ever if none can come.
pub(super) async fn changed(spared: &mut Option<watch::Receiver<Vec<IpNet>>>) {
    if let Some(spared) = spared
        && spared.changed().await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holes_are_cut_out() {
        let nets =
            |text: &str| -> Vec<IpNet> { text.split_whitespace().map(|net| net.parse().unwrap()).collect() };
        for (ranges, holes, expected) in [
            ("10.96.0.0/12 10.96.0.0/12", "192.0.2.0/24 fd00::/8", "10.96.0.0/12"),
            ("10.96.0.0/12 10.112.0.0/24", "10.0.0.0/8", ""),
            ("10.96.0.0/14", "10.99.0.0/16", "10.96.0.0/15 10.98.0.0/16"),
            ("10.0.0.0/30", "10.0.0.1/32 10.0.0.2/32", "10.0.0.0/32 10.0.0.3/32"),
        ] {
            assert_eq!(without(nets(ranges).into_iter(), &nets(holes)), nets(expected), "{ranges} - {holes}");
        }
    }
}
