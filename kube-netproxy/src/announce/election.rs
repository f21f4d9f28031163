//! The state machine that elects the holder of a virtual IP. It performs no I/O.

use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

use super::frame::{MacAddress, octets};

/// The time without a claim (heartbeat) from the holder after which the highest-ranked machine takes over a
/// virtual IP.
const TAKEOVER_TIMEOUT: Duration = Duration::from_millis(1750);
/// The additional time that the lowest-ranked machine waits before taking over.
const TAKEOVER_SPREAD: Duration = Duration::from_secs(1);
/// The time for which a new holder advertises a virtual IP by ARP or NDP. It is longer than the address can
/// stay on the interface of a previous holder that was killed.
const ADVERTISE_PERIOD: Duration = Duration::from_secs(5);
const FNV_OFFSET_BASIS: u32 = 0x811c_9dc5;
const FNV_PRIME: u32 = 0x0100_0193;

/// This machine's state in the election for one virtual IP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ElectionState {
    /// Not holding the address. Carries the time of the last claim from another machine.
    Standby(Instant),
    /// Holding the address. Carries the time at which it was acquired or last contested.
    Holding(Instant),
}

/// Returns a machine's rank for an address. It varies by address, to spread addresses over machines. The hash
/// is FNV-1a, and must be the same in every release.
fn rank(machine: MacAddress, address: IpAddr) -> (u8, MacAddress) {
    let mut hash = FNV_OFFSET_BASIS;
    for byte in machine.into_iter().chain(octets(address)) {
        hash = (hash ^ u32::from(byte)).wrapping_mul(FNV_PRIME);
    }

    // The MAC address breaks a tie.
    let [a, b, c, d] = hash.to_le_bytes();
    (a ^ b ^ c ^ d, machine)
}

impl ElectionState {
    /// Returns the state after another machine has claimed the address.
    pub(super) fn on_claim(self, own: MacAddress, other: MacAddress, address: IpAddr, now: Instant) -> Self {
        match self {
            Self::Holding(_) if rank(own, address) > rank(other, address) => Self::Holding(now),
            _ => Self::Standby(now),
        }
    }

    /// Returns the state at `now`, taking over the address if the takeover timeout has passed.
    pub(super) fn on_tick(self, own: MacAddress, address: IpAddr, now: Instant) -> Self {
        // Machines wait for different times, so that usually only one takes over.
        let (score, _) = rank(own, address);
        let timeout = TAKEOVER_TIMEOUT + TAKEOVER_SPREAD * u32::from(u8::MAX - score) / u32::from(u8::MAX);
        match self {
            Self::Standby(since) if now >= since + timeout => Self::Holding(now),
            same => same,
        }
    }

    pub(super) fn is_holding(self) -> bool {
        matches!(self, Self::Holding(_))
    }

    /// Whether the address must still be advertised, because neighbors may have cached another holder.
    pub(super) fn should_advertise(self, now: Instant) -> bool {
        matches!(self, Self::Holding(since) if now < since + ADVERTISE_PERIOD)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINES: [MacAddress; 2] = [[2, 0, 0, 0, 0, 1], [2, 0, 0, 0, 0, 2]];

    #[test]
    fn unclaimed_vip_is_taken_over_and_conflict_has_one_winner() {
        let start = Instant::now();
        let [one, two] = MACHINES;
        let mut winners = Vec::new();
        for address in (0..32).map(|n| IpAddr::from([192, 0, 2, n])) {
            let after = |millis| {
                ElectionState::Standby(start).on_tick(one, address, start + Duration::from_millis(millis))
            };
            assert_eq!([1500, 2750].map(|millis| after(millis).is_holding()), [false, true]);
            let stays =
                |own, other| ElectionState::Holding(start).on_claim(own, other, address, start).is_holding();
            assert_ne!(stays(one, two), stays(two, one));
            assert!(
                !ElectionState::Standby(start).on_claim(one, two, address, start).is_holding(),
                "nobody is preempted"
            );
            winners.push(stays(one, two));
        }
        assert!(winners.contains(&true) && winners.contains(&false));
    }
}
