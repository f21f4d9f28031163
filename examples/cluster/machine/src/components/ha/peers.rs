//! Decides from the state of the other control plane nodes whether this node may safely continue without
//! them. Does no I/O.

use kube_cluster_programs::failure::Refusal;

/// The state of another voting member, as seen from this machine.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum PeerState {
    HasQuorum,
    /// The member responds, but has no quorum.
    Running,
    /// The member's host refuses the connection.
    Stopped,
    /// The probe failed with this error, so the member may be running.
    Unknown(String),
}

#[derive(Clone, Debug)]
pub(crate) struct ControlPlanePeer {
    pub(crate) name: String,
    pub(crate) state: PeerState,
}

/// Refuses `cluster recover` unless the peers are known to have no quorum. `force` skips the check, except
/// when a peer reports quorum.
pub(crate) fn check_recovery(peers: &[ControlPlanePeer], force: bool) -> Result<(), Refusal> {
    if let Some(peer) = peers.iter().find(|peer| peer.state == PeerState::HasQuorum) {
        return Err(Refusal::Final(format!(
            "etcd has a quorum, as {} says, so nothing was changed: start this machine's `cluster`, and it \
             catches up",
            peer.name
        )));
    }
    if force {
        return Ok(());
    }

    // The running peers may lack only this machine for a quorum.
    let running: Vec<_> =
        peers.iter().filter(|peer| peer.state == PeerState::Running).map(|peer| peer.name.as_str()).collect();
    if !running.is_empty() && running.len() + 1 >= quorum(peers) {
        return Err(Refusal::NeedsForce(format!(
            "this machine and {} are a quorum, so nothing was changed: start `cluster` on all of them, or remove \
             the others with --force",
            running.join(", ")
        )));
    }

    refuse_possible_quorum(peers)
}

/// Refuses `cluster restore` while a peer is running or the peers may have quorum.
pub(crate) fn check_restore(peers: &[ControlPlanePeer]) -> Result<(), Refusal> {
    match peers.iter().find(|peer| matches!(peer.state, PeerState::HasQuorum | PeerState::Running)) {
        Some(peer) => Err(Refusal::NeedsForce(format!(
            "the control plane node {} is running, and a restore would found a second cluster with the same CA; \
             nothing was changed: run `cluster leave --force` there first, or use --force",
            peer.name
        ))),
        None => refuse_possible_quorum(peers),
    }
}

/// Refuses if the peers that are not known to be stopped could form a quorum without this machine.
fn refuse_possible_quorum(peers: &[ControlPlanePeer]) -> Result<(), Refusal> {
    let possibly_running = peers.iter().filter(|peer| peer.state != PeerState::Stopped).count();
    if possibly_running < quorum(peers) {
        return Ok(());
    }

    let mut probe_errors = Vec::new();
    for peer in peers {
        if let PeerState::Unknown(error) = &peer.state {
            probe_errors.push(format!("{}: {error}", peer.name));
        }
    }
    Err(Refusal::NeedsForce(format!(
        "cannot tell whether the other control plane nodes have a quorum ({}), so nothing was changed: use \
         --force if they are lost for good, and not only cut off from this machine",
        probe_errors.join("; ")
    )))
}

/// Returns the quorum size of a cluster made up of the peers and this machine.
fn quorum(peers: &[ControlPlanePeer]) -> usize {
    let voters = peers.len() + 1;
    voters / 2 + 1
}

/// Builds one peer per letter: `q` has quorum, `r` is running, `s` is stopped, anything else is unknown.
#[cfg(test)]
pub(crate) fn example(states: &str) -> Vec<ControlPlanePeer> {
    let state = |letter| match letter {
        'q' => PeerState::HasQuorum,
        'r' => PeerState::Running,
        's' => PeerState::Stopped,
        _ => PeerState::Unknown("timed out".into()),
    };
    states.chars().map(|letter| ControlPlanePeer { name: letter.into(), state: state(letter) }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(outcome: Result<(), Refusal>, refusal: &str) {
        let text = outcome.err().map(|refusal| refusal.to_string()).unwrap_or_default();
        assert!(text.contains(refusal) && text.is_empty() == refusal.is_empty(), "{text:?}, not {refusal:?}");
    }

    #[test]
    fn recover_refuses_while_peers_may_have_quorum() {
        for (states, refusal, forced) in [
            ("qq", "has a quorum", "has a quorum"),
            ("?q", "has a quorum", "has a quorum"),
            ("??", "cannot tell", ""),
            ("rs", "are a quorum", ""),
            ("r??s", "cannot tell", ""),
            ("ss", "", ""),
            ("?s", "", ""),
            ("?", "", ""),
            ("r?ss", "", ""),
        ] {
            check(check_recovery(&example(states), false), refusal);
            check(check_recovery(&example(states), true), forced);
        }
    }

    #[test]
    fn restore_refuses_running_or_unreachable_peers() {
        for (states, refusal) in
            [("qq", "second cluster"), ("sr", "second cluster"), ("??", "--force"), ("s?", ""), ("", "")]
        {
            check(check_restore(&example(states)), refusal);
        }
    }
}
