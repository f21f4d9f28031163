//! Turns the results of probes into the choice of a path to a node. Performs no I/O.

use std::collections::BTreeMap;

/// The number of consecutive probes that change a path's state.
const THRESHOLD: u8 = 3;
/// The number of rounds for which the tunnel is kept after a direct route has recovered, because the other node
/// may notice the recovery later.
const LINGER_ROUNDS: u8 = 10;

/// A way to reach the pods of another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Path {
    Tunnel,
    Direct,
}

/// The health of the paths to each probed node, by node name.
pub(super) type HealthByNode = BTreeMap<String, PeerHealth>;

/// The health of both paths to one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PeerHealth {
    direct: PathHealth,
    tunnel: PathHealth,
    /// The remaining rounds for which the tunnel is kept. Counts down only while the direct route is not down.
    linger: u8,
}

/// The verdict of the probes on one path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum PathState {
    /// No probe has been answered, and too few have been lost for a verdict.
    #[default]
    Unknown,
    Up,
    Down,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct PathHealth {
    state: PathState,
    /// The number of consecutive probes that contradict `state`.
    streak: u8,
}

impl PathHealth {
    fn settled(state: PathState) -> Self {
        Self { state, streak: 0 }
    }

    fn record(self, is_answered: bool) -> Self {
        let observed = if is_answered { PathState::Up } else { PathState::Down };
        let is_first_answer = self.state == PathState::Unknown && is_answered;
        if is_first_answer || self.state == observed || self.streak + 1 >= THRESHOLD {
            Self::settled(observed)
        } else {
            Self { streak: self.streak + 1, ..self }
        }
    }
}

impl PeerHealth {
    /// Returns the health that explains a fallback which an earlier process has made, so that a restart keeps it.
    pub(super) fn fallen_back() -> Self {
        Self {
            direct: PathHealth::settled(PathState::Down),
            tunnel: PathHealth::settled(PathState::Up),
            linger: LINGER_ROUNDS,
        }
    }

    pub(super) fn record(&mut self, path: Path, is_answered: bool) {
        if path == Path::Tunnel {
            self.tunnel = self.tunnel.record(is_answered);
            return;
        }
        self.direct = self.direct.record(is_answered);
        let is_down = self.direct.state == PathState::Down;
        self.linger = if is_down { LINGER_ROUNDS } else { self.linger.saturating_sub(1) };
    }

    /// Forgets the state of the paths that are no longer probed.
    pub(super) fn retain(&mut self, probed: &[Path]) {
        if !probed.contains(&Path::Direct) {
            self.direct = PathHealth::default();
            self.linger = 0;
        }
        if !probed.contains(&Path::Tunnel) {
            self.tunnel = PathHealth::default();
        }
    }

    pub(super) fn state(&self, path: Path) -> PathState {
        if path == Path::Direct { self.direct.state } else { self.tunnel.state }
    }

    /// Returns whether a node with a direct route also needs a tunnel, to probe it or to receive from it.
    pub(super) fn needs_tunnel(&self) -> bool {
        self.linger > 0
    }

    /// Chooses the path to a node on the same link. If no probe is answered the direct route stays: the node may
    /// only be down, or filter ICMP.
    pub(super) fn choose(&self) -> Path {
        match (self.direct.state, self.tunnel.state) {
            (PathState::Down, PathState::Up) => Path::Tunnel,
            _ => Path::Direct,
        }
    }

    /// Returns whether the next probes may change the state of `path`.
    pub(super) fn is_changing(&self, path: Path) -> bool {
        let health = if path == Path::Direct { self.direct } else { self.tunnel };
        health.state == PathState::Unknown || health.streak > 0
    }

    pub(super) fn verdict(&self) -> Verdict {
        Verdict { direct: self.direct.state, tunnel: self.tunnel.state, needs_tunnel: self.needs_tunnel() }
    }
}

/// The part of a node's health that the routes and the node condition depend on.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Verdict {
    direct: PathState,
    tunnel: PathState,
    needs_tunnel: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each round names the paths that answer: `d`, `t`, both, or `-`. The result has a letter per round: `D` for
    /// a direct route, `d` for one with a tunnel beside it, `T` for the tunnel.
    #[track_caller]
    fn check(mut health: PeerHealth, rounds: &str, expected: &str) {
        let round = |answers: &str| {
            if health.needs_tunnel() {
                health.record(Path::Tunnel, answers.contains('t'));
            }
            health.record(Path::Direct, answers.contains('d'));
            match (health.choose(), health.needs_tunnel()) {
                (Path::Tunnel, _) => 'T',
                (Path::Direct, true) => 'd',
                (Path::Direct, false) => 'D',
            }
        };
        assert_eq!(rounds.split(' ').map(round).collect::<String>(), expected, "{rounds}");
    }

    #[test]
    fn mesh_falls_back_only_to_a_tunnel_that_answers() {
        let new = PeerHealth::default();
        check(new, "t t t t t", "DDdTT");
        check(new, "- - - - - - t t t", "DDddddddT");
        check(new, "d t t d t t d", "DDDDDDD");
        check(new, "d d t t t t", "DDDDdT");
    }

    #[test]
    fn mesh_returns_to_a_stable_direct_route_and_then_drops_the_tunnel() {
        let fallen_back = PeerHealth::fallen_back();
        check(fallen_back, "t dt dt t dt t - t", "TTTTTTTT");
        check(fallen_back, &["dt"; 13].join(" "), "TTdddddddddDD");
        check(fallen_back, "- - -", "TTd");
    }
}
