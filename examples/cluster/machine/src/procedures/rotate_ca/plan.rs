//! Plans the steps of each phase of a CA rotation. Does no I/O.

use std::fmt;

use kube_api_pki::pki::{Rotation, RotationStep};
use kube_cluster_programs::failure::Refusal;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum RotationPhase {
    Trust(Rotation),
    Switch,
    Finish,
    Abort,
}

#[derive(Clone, Debug)]
pub(super) struct RotationPlanInput {
    /// The rotation step that this machine's PKI files have reached.
    pub(super) reached_step: Option<RotationStep>,
    /// The rotation step that only some of the PKI files have reached.
    pub(super) interrupted: Option<RotationStep>,
    /// Whether the old and new keys are identical, as after trusting the key file of a finished rotation.
    pub(super) is_redundant: bool,
    /// Whether this machine's `cluster` process is running.
    pub(super) is_running: bool,
    /// Whether this machine is part of an HA control plane.
    pub(super) has_peers: bool,
    /// The nodes that lag behind (for an abort: that have already switched). If the Nodes cannot be listed, it has
    /// the explanation that the refusal quotes.
    pub(super) blocking_nodes: Result<Vec<String>, String>,
    pub(super) force: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum RotateCaStep {
    /// Applies the phase to the PKI files.
    Edit(RotationPhase),
    WaitForRestart,
}

pub(super) fn plan(phase: &RotationPhase, facts: &RotationPlanInput) -> Result<Vec<RotateCaStep>, Refusal> {
    check_files(phase, facts)?;
    if needs_node_check(phase, facts) {
        check_nodes(phase, facts)?;
    }

    let mut steps = Vec::new();
    let is_aborted_already = *phase == RotationPhase::Abort && facts.reached_step.is_none();
    if !is_aborted_already {
        steps.push(RotateCaStep::Edit(phase.clone()));
    }
    if facts.is_running {
        steps.push(RotateCaStep::WaitForRestart);
    }
    Ok(steps)
}

/// Whether the plan depends on [`RotationPlanInput::blocking_nodes`].
pub(super) fn needs_node_check(phase: &RotationPhase, facts: &RotationPlanInput) -> bool {
    let is_trusted = facts.reached_step == Some(RotationStep::Trusted);
    let matters = match phase {
        RotationPhase::Trust(_) => false,
        RotationPhase::Switch => is_trusted,
        RotationPhase::Finish => facts.reached_step == Some(RotationStep::Switched),
        // Only another control plane node can have switched to the new keys.
        RotationPhase::Abort => is_trusted && facts.has_peers,
    };

    matters && !facts.force && check_files(phase, facts).is_ok()
}

/// Refuses a phase for which this machine's PKI files are not ready.
fn check_files(phase: &RotationPhase, facts: &RotationPlanInput) -> Result<(), Refusal> {
    use RotationStep::{Switched, Trusted};

    let message = match (phase, facts.reached_step, facts.interrupted) {
        (RotationPhase::Switch | RotationPhase::Finish, None, _) => {
            "this machine has no rotation in progress: trust new keys first"
        }
        (RotationPhase::Switch | RotationPhase::Finish, _, Some(Trusted)) => {
            "`trust` or `abort` was interrupted: run it again first"
        }
        (RotationPhase::Finish, Some(Trusted), _) => "the new keys do not sign yet: switch to them first",
        (RotationPhase::Abort, _, Some(Switched)) => {
            "the new keys sign in part: run `switch` again, `finish`, and then rotate again"
        }
        (RotationPhase::Abort, Some(Switched), _) if !facts.is_redundant => {
            "the new keys sign already: run `finish`, and then rotate again"
        }
        _ => return Ok(()),
    };
    Err(Refusal::Final(message.into()))
}

/// Refuses a phase for which the other nodes are not ready.
fn check_nodes(phase: &RotationPhase, facts: &RotationPlanInput) -> Result<(), Refusal> {
    let message = match &facts.blocking_nodes {
        Ok(nodes) if nodes.is_empty() => return Ok(()),
        Ok(nodes) if *phase == RotationPhase::Abort => format!(
            "nothing was changed, since these nodes have switched to the new keys: {}; \
             complete the rotation, or use --force and join them again",
            nodes.join(", ")
        ),
        Ok(nodes) => {
            format!(
                "nothing was changed, since these nodes have not taken the step before: {}",
                nodes.join(", ")
            )
        }
        Err(error) => format!(
            "cannot tell which keys the other nodes use ({error}), so nothing was changed: \
             start the cluster, or use --force"
        ),
    };
    Err(Refusal::NeedsForce(message))
}

impl RotationPhase {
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

impl fmt::Display for RotateCaStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Edit(RotationPhase::Trust(rotation)) => {
                return write!(f, "add the new keys to {rotation:?} in pki/");
            }
            Self::Edit(RotationPhase::Switch) => "sign with the new keys",
            Self::Edit(RotationPhase::Finish) => "delete the old keys",
            Self::Edit(RotationPhase::Abort) => "delete the new keys",
            Self::WaitForRestart => "wait until `cluster` has started again with the changed keys",
        })
    }
}
