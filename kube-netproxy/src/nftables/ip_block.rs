//! Matches the addresses of an `ipBlock`.

use std::net::IpAddr;

use ipnet::IpNet;

use super::expr::{AddressField, Expr};
use super::layout::match_cidr;
use crate::Family;

/// The most exceptions in one rule. Each takes three expressions, and the kernel rejects the whole transaction for a rule
/// with more than 128.
const MAX_EXCEPTIONS_PER_RULE: usize = 16;

/// Returns alternative matches, each for a rule of its own.
pub(super) fn match_ip_block(side: AddressField, range: &IpNet, except: &[IpNet]) -> Vec<Vec<Expr>> {
    let family = Family::of(range.addr());
    let except = Vec::from_iter(except.iter().copied().filter(|part| Family::of(part.addr()) == family));
    if except.len() <= MAX_EXCEPTIONS_PER_RULE {
        // A `/0` CIDR matches every address and needs no comparison.
        let mut rule = if range.prefix_len() == 0 { vec![] } else { match_cidr(family, side, range, true) };
        rule.extend(except.iter().flat_map(|part| match_cidr(family, side, part, false)));
        return vec![rule];
    }

    let width = usize::from(range.max_prefix_len() / 8);
    let bytes = |address: u128| address.to_be_bytes()[size_of::<u128>() - width..].to_vec();
    let match_interval = |(first, last)| {
        vec![Expr::Address(0, family, side), Expr::AtLeast(0, bytes(first)), Expr::AtMost(0, bytes(last))]
    };
    remaining_intervals(range, &except).into_iter().map(match_interval).collect()
}

/// Returns the first and last address of each part of `range` that no exception covers.
fn remaining_intervals(range: &IpNet, except: &[IpNet]) -> Vec<(u128, u128)> {
    let mut gaps = Vec::from_iter(except.iter().map(bounds));
    gaps.sort_unstable();

    let (mut next, end) = bounds(range);
    let mut intervals = Vec::new();
    for (first, last) in gaps.into_iter().take_while(|(first, _)| *first <= end) {
        if next < first {
            intervals.push((next, first - 1));
        }
        if last >= end {
            return intervals;
        }
        next = next.max(last + 1);
    }
    intervals.push((next, end));
    intervals
}

fn bounds(range: &IpNet) -> (u128, u128) {
    let number = |address: IpAddr| match address {
        IpAddr::V4(address) => u128::from(address.to_bits()),
        IpAddr::V6(address) => address.to_bits(),
    };
    (number(range.network()), number(range.broadcast()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::{AllowRule, Peers, PolicyDataplane, PolicyRules, PortRange};
    use crate::{Config, Nftables, Protocol};

    #[test]
    fn ip_block_intervals_leave_out_nested_adjacent_and_final_exceptions() {
        let check = |range: &str, except: &[&str], expected: &[(u128, u128)]| {
            let except = Vec::from_iter(except.iter().map(|part| part.parse().unwrap()));
            assert_eq!(remaining_intervals(&range.parse().unwrap(), &except), expected);
        };
        check("0.0.0.0/24", &["0.0.0.9/32", "0.0.0.8/29", "0.0.0.16/32"], &[(0, 7), (17, 255)]);
        check("0.0.0.0/24", &["0.0.0.0/31", "0.0.0.128/25"], &[(2, 127)]);
        check("0.0.1.0/24", &["0.0.0.1/32", "0.0.2.5/32"], &[(256, 511)]);
        check("::/0", &["8000::/1", "::/128"], &[(1, u128::MAX / 2)]);
    }

    #[tokio::test]
    async fn as_root_kernel_accepts_ip_block_with_many_exceptions() {
        if !test_support::require_root() {
            return;
        }
        let in_own_network = std::thread::spawn(|| {
            #[expect(deprecated, reason = "safe: the namespace of file descriptors is not unshared")]
            rustix::thread::unshare(rustix::thread::UnshareFlags::NEWNET).unwrap();
            Nftables::new(Config::default()).unwrap()
        });
        let dataplane = in_own_network.join().unwrap();

        for count in [MAX_EXCEPTIONS_PER_RULE, 100] {
            let mut rules = PolicyRules::default();
            for (pod, range, prefix) in
                [("10.0.0.1", "0.0.0.0/0", "192.0.2."), ("fd00::1", "2000::/3", "2001:db8::")]
            {
                let except =
                    (0..count).map(|host| format!("{prefix}{}", 2 * host).parse::<IpAddr>().unwrap().into());
                let peers = Peers::Range { range: range.parse().unwrap(), except: except.collect() };
                let ports = Some(PortRange { protocol: Protocol::Tcp, first: 80, last: 90 });
                rules
                    .egress
                    .insert(pod.parse().unwrap(), [AllowRule { policy: "a/b".into(), peers, ports }].into());
            }
            assert_ne!(dataplane.apply_policies(&rules).await.unwrap().added, 0);
        }
    }
}
