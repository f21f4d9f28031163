//! Matches the addresses of an `ipBlock`.

use std::net::IpAddr;

use ipnet::IpNet;

use super::expr::{AddressField, Expr, SCRATCH};
use super::layout::{match_inside, match_outside};
use crate::Family;

/// The most exceptions in one rule. Each takes three expressions, and the kernel rejects the whole transaction for a rule
/// with more than 128.
const MAX_EXCEPTIONS_PER_RULE: usize = 16;

/// Returns alternative matches, each for a rule of its own.
pub(super) fn match_ip_block(side: AddressField, range: &IpNet, except: &[IpNet]) -> Vec<Vec<Expr>> {
    let family = Family::of(range.addr());
    let except: Vec<_> = except.iter().copied().filter(|part| Family::of(part.addr()) == family).collect();
    if except.len() <= MAX_EXCEPTIONS_PER_RULE {
        // A `/0` CIDR matches every address and needs no comparison.
        let mut rule = if range.prefix_len() == 0 { vec![] } else { match_inside(side, range) };
        for part in &except {
            rule.extend(match_outside(side, part));
        }
        return vec![rule];
    }

    // Too many exceptions for one rule: match each interval between them instead.
    let width = usize::from(range.max_prefix_len() / 8);
    let mut rules = Vec::new();
    for (first, last) in remaining_intervals(range, &except) {
        rules.push(vec![
            Expr::Address(SCRATCH, family, side),
            Expr::AtLeast(SCRATCH, low_bytes(first, width)),
            Expr::AtMost(SCRATCH, low_bytes(last, width)),
        ]);
    }
    rules
}

/// Returns the last `count` bytes of a number, in network byte order.
fn low_bytes(number: u128, count: usize) -> Vec<u8> {
    number.to_be_bytes()[size_of::<u128>() - count..].to_vec()
}

/// Returns the first and last address of each part of `range` that no exception covers.
fn remaining_intervals(range: &IpNet, except: &[IpNet]) -> Vec<(u128, u128)> {
    let mut gaps: Vec<_> = except.iter().map(bounds).collect();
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
    (to_number(range.network()), to_number(range.broadcast()))
}

fn to_number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u128::from(address.to_bits()),
        IpAddr::V6(address) => address.to_bits(),
    }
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
