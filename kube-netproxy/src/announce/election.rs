//! Which machine holds an address. Pure.

use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

use super::frame::{Mac, octets};

/// How long nobody has claimed an address before the machine of the highest rank takes it.
const SILENCE: Duration = Duration::from_millis(1750);
/// How much longer that of the lowest rank waits.
const SPREAD: Duration = Duration::from_secs(1);
/// For how long a new holder tells its neighbors: until the address of a killed one has expired.
const ADVERTISE: Duration = Duration::from_secs(5);

/// This machine's part in the election for one address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// Since the last claim of another machine.
    Standby(Instant),
    /// Since it took the address, or last contested it.
    Holding(Instant),
}

/// Differs by address, so that addresses spread over the machines. FNV-1a, which every version must compute alike.
fn rank(machine: Mac, address: IpAddr) -> (u8, Mac) {
    let bytes = machine.into_iter().chain(octets(address));
    let hash = bytes.fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    (hash.to_le_bytes().into_iter().fold(0, |all, byte| all ^ byte), machine)
}

impl State {
    /// After another machine has claimed the address.
    pub(super) fn heard(self, own: Mac, other: Mac, address: IpAddr, now: Instant) -> Self {
        match self {
            Self::Holding(_) if rank(own, address) > rank(other, address) => Self::Holding(now),
            _ => Self::Standby(now),
        }
    }

    /// After time has passed.
    pub(super) fn at(self, own: Mac, address: IpAddr, now: Instant) -> Self {
        let patience = SILENCE + SPREAD * u32::from(u8::MAX - rank(own, address).0) / 255;
        match self {
            Self::Standby(since) if now >= since + patience => Self::Holding(now),
            same => same,
        }
    }

    pub(super) fn holds(self) -> bool {
        matches!(self, Self::Holding(_))
    }

    /// Whether neighbors may still know another holder.
    pub(super) fn advertises(self, now: Instant) -> bool {
        matches!(self, Self::Holding(since) if now < since + ADVERTISE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINES: [Mac; 2] = [[2, 0, 0, 0, 0, 1], [2, 0, 0, 0, 0, 2]];

    #[test]
    fn silence_is_taken_over_and_of_two_holders_one_stays() {
        let (start, [one, two]) = (Instant::now(), MACHINES);
        let mut winners = Vec::new();
        for address in (0..32).map(|n| IpAddr::from([192, 0, 2, n])) {
            let after =
                |millis| State::Standby(start).at(one, address, start + Duration::from_millis(millis));
            assert_eq!([1500, 2750].map(|millis| after(millis).holds()), [false, true]);
            let stays = |own, other| State::Holding(start).heard(own, other, address, start).holds();
            assert_ne!(stays(one, two), stays(two, one));
            assert!(!State::Standby(start).heard(one, two, address, start).holds(), "nobody is preempted");
            winners.push(stays(one, two));
        }
        assert!(winners.contains(&true) && winners.contains(&false));
    }
}
