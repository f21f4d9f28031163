//! Chooses the endpoint of a peer when there may be a NAT on the way. Performs no I/O.

use std::net::SocketAddr;

/// The endpoints to try for a peer. The kernel also learns one from the peer's packets, which is the only one that
/// works if the peer accepts no inbound connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::network::mesh) struct Roaming {
    /// The peer's published addresses, the most promising first.
    pub(in crate::network::mesh) candidates: Vec<SocketAddr>,
    /// Whether probes show that the current endpoint does not work.
    pub(in crate::network::mesh) is_down: bool,
}

impl Roaming {
    /// Returns the endpoint to set, or `None` to keep the `current` one.
    pub(super) fn next_endpoint(&self, current: Option<SocketAddr>) -> Option<SocketAddr> {
        if current.is_some() && !self.is_down {
            return None;
        }

        // The candidates are tried in a cycle, which starts over if the endpoint is unset or was learned.
        let next = match self.candidates.iter().position(|candidate| Some(*candidate) == current) {
            Some(index) => (index + 1) % self.candidates.len(),
            None => 0,
        };
        self.candidates.get(next).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wireguard_keeps_a_working_endpoint_and_rotates_otherwise() {
        let endpoint = |host: u8| SocketAddr::from(([192, 0, 2, host], 51871));

        for (current, is_down, expected) in [
            (None, false, Some(1)),
            (Some(9), false, None),
            (Some(9), true, Some(1)),
            (Some(1), true, Some(2)),
            (Some(2), true, Some(1)),
        ] {
            let roaming = Roaming { candidates: vec![endpoint(1), endpoint(2)], is_down };
            assert_eq!(roaming.next_endpoint(current.map(endpoint)), expected.map(endpoint), "{current:?}");
        }
    }
}
