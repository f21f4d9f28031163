//! The steps of each phase of a CA rotation. Pure.

use std::fmt;

use kube_api::pki::{Rotation, RotationStep};

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Phase {
    Trust(Rotation),
    Switch,
    Finish,
    Abort,
}

#[derive(Debug)]
pub(super) struct Facts {
    /// How far this machine's files are.
    pub(super) taken: Option<RotationStep>,
    pub(super) interrupted: Option<RotationStep>,
    /// Whether no key overlaps with another, as after trusting the file of a finished rotation.
    pub(super) is_redundant: bool,
    /// Whether this machine's `cluster` runs.
    pub(super) is_running: bool,
    /// Whether it is one of several control plane nodes.
    pub(super) has_peers: bool,
    /// The nodes that lag behind, or for an abort those that have switched; or why they cannot be listed.
    pub(super) obstacles: Result<Vec<String>, String>,
    pub(super) force: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Step {
    /// Changes the files of the PKI.
    Edit(Phase),
    WaitForRestart,
}

pub(super) fn plan(phase: &Phase, facts: &Facts) -> Result<Vec<Step>, String> {
    check_files(phase, facts)?;
    if asks_nodes(phase, facts) {
        check_nodes(phase, facts)?;
    }
    let is_done = *phase == Phase::Abort && facts.taken.is_none();
    let edit = (!is_done).then(|| Step::Edit(phase.clone()));
    Ok(edit.into_iter().chain(facts.is_running.then_some(Step::WaitForRestart)).collect())
}

/// Whether the plan depends on [`Facts::obstacles`].
pub(super) fn asks_nodes(phase: &Phase, facts: &Facts) -> bool {
    let is_trusted = facts.taken == Some(RotationStep::Trusted);
    let matters = match phase {
        Phase::Trust(_) => false,
        Phase::Switch => is_trusted,
        Phase::Finish => facts.taken == Some(RotationStep::Switched),
        // Only another control plane node can have switched.
        Phase::Abort => is_trusted && facts.has_peers,
    };
    matters && !facts.force && check_files(phase, facts).is_ok()
}

fn check_files(phase: &Phase, facts: &Facts) -> Result<(), &'static str> {
    use RotationStep::{Switched, Trusted};
    match (phase, facts.taken, facts.interrupted) {
        (Phase::Switch | Phase::Finish, None, _) => {
            Err("this machine has no rotation in progress: trust new keys first")
        }
        (Phase::Switch | Phase::Finish, _, Some(Trusted)) => {
            Err("`trust` or `abort` was interrupted: run it again first")
        }
        (Phase::Finish, Some(Trusted), _) => Err("the new keys do not sign yet: switch to them first"),
        (Phase::Abort, _, Some(Switched)) => {
            Err("the new keys sign in part: run `switch` again, `finish`, and then rotate again")
        }
        (Phase::Abort, Some(Switched), _) if !facts.is_redundant => {
            Err("the new keys sign already: run `finish`, and then rotate again")
        }
        _ => Ok(()),
    }
}

fn check_nodes(phase: &Phase, facts: &Facts) -> Result<(), String> {
    match facts.obstacles.as_ref().map(|nodes| nodes.join(", ")) {
        Ok(none) if none.is_empty() => Ok(()),
        Ok(nodes) if *phase == Phase::Abort => Err(format!(
            "nothing was changed, since these nodes have switched to the new keys: {nodes}; complete the rotation, or use --force and join them again"
        )),
        Ok(nodes) => {
            Err(format!("nothing was changed, since these nodes have not taken the step before: {nodes}"))
        }
        Err(error) => Err(format!(
            "cannot tell which keys the other nodes use ({error}), so nothing was changed: start the cluster, or use --force"
        )),
    }
}

impl Phase {
    pub(super) fn closing_message(&self) -> &'static str {
        match self {
            Self::Trust(_) => {
                "the new keys are trusted; when every control plane node has done this: `switch`, or else `abort`"
            }
            Self::Switch => {
                "the new keys sign; when every control plane node has done this, and pods and kubeconfigs are renewed: `finish`"
            }
            Self::Finish => "the old keys are deleted; take a new backup",
            Self::Abort => {
                "this machine trusts no new keys; do this on every control plane node, and the workers follow"
            }
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Edit(Phase::Trust(rotation)) => {
                return write!(f, "add the new keys to {rotation:?} in pki/");
            }
            Self::Edit(Phase::Switch) => "sign with the new keys",
            Self::Edit(Phase::Finish) => "delete the old keys",
            Self::Edit(Phase::Abort) => "delete the new keys",
            Self::WaitForRestart => "wait until `cluster` has started again with the changed keys",
        })
    }
}
