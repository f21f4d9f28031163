//! Reads and subtracts lists of CIDRs.

use std::collections::BTreeSet;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;

pub(crate) fn pod_cidrs(node: &Node) -> impl Iterator<Item = IpNet> {
    node.spec.iter().flat_map(|spec| spec.pod_cidrs.iter().flatten()).filter_map(|cidr| cidr.parse().ok())
}

/// Subtracts the `excluded` networks from `ranges`, and returns the remaining CIDRs, sorted.
pub(crate) fn subtract_cidrs(ranges: impl Iterator<Item = IpNet>, excluded: &[IpNet]) -> Vec<IpNet> {
    let mut pending: Vec<_> = ranges.collect();
    let mut remaining = BTreeSet::new();
    while let Some(range) = pending.pop() {
        if excluded.iter().any(|network| network.contains(&range)) {
            continue;
        }

        // A range that is partly excluded is halved until each part is in or out.
        if !excluded.iter().any(|network| range.contains(network)) {
            remaining.insert(range);
        } else if let Ok(halves) = range.subnets(range.prefix_len() + 1) {
            pending.extend(halves);
        }
    }
    remaining.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subtract_cidrs_removes_excluded_networks() {
        let nets =
            |text: &str| -> Vec<IpNet> { text.split_whitespace().map(|net| net.parse().unwrap()).collect() };
        for (ranges, holes, expected) in [
            ("10.96.0.0/12 10.96.0.0/12", "192.0.2.0/24 fd00::/8", "10.96.0.0/12"),
            ("10.96.0.0/12 10.112.0.0/24", "10.0.0.0/8", ""),
            ("10.96.0.0/14", "10.99.0.0/16", "10.96.0.0/15 10.98.0.0/16"),
            ("10.0.0.0/30", "10.0.0.1/32 10.0.0.2/32", "10.0.0.0/32 10.0.0.3/32"),
        ] {
            assert_eq!(
                subtract_cidrs(nets(ranges).into_iter(), &nets(holes)),
                nets(expected),
                "{ranges} - {holes}"
            );
        }
    }
}
