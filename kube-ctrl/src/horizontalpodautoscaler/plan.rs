//! What to do for one autoscaler.

use super::limits::Limits;
use super::proposal::highest;
use super::{Target, View, is_paused, range};
use crate::runner::{Action, Key, Note, Patch, Plan, Target as Object};
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{
    HorizontalPodAutoscaler, HorizontalPodAutoscalerCondition, HorizontalPodAutoscalerSpec,
    HorizontalPodAutoscalerStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube_ctrl_informer::Field;
use serde_json::json;

pub(super) const SCALED_TO_ZERO: &str = "ScaledToZero";

/// A status that is being written.
struct Draft {
    status: HorizontalPodAutoscalerStatus,
    now: Timestamp,
}

impl Draft {
    fn set(&mut self, type_: &str, status: bool, reason: &str, message: impl Into<String>) {
        let status = if status { "True" } else { "False" };
        let all = self.status.conditions.get_or_insert_default();
        let at = all.iter().position(|known| known.type_ == type_);
        let known = at.and_then(|at| all.get(at)).filter(|known| known.status == status);
        let since = known.and_then(|known| known.last_transition_time.clone()).or(Some(Time(self.now)));
        #[allow(clippy::needless_update, reason = "1.37 has a field more")]
        let condition = HorizontalPodAutoscalerCondition {
            type_: type_.into(),
            status: status.into(),
            reason: Some(reason.into()),
            message: Some(message.into()),
            last_transition_time: since,
            ..Default::default()
        };
        match at.and_then(|at| all.get_mut(at)) {
            Some(known) => *known = condition,
            None => all.push(condition),
        }
    }
}

/// The next steps.
pub(super) fn plan(view: &View, now: Timestamp) -> Plan {
    let scaler = view.scaler.as_ref();
    let Some(spec) = scaler.spec.given() else { return Plan::nothing() };
    let mut draft = Draft { status: scaler.status.clone().unwrap_or_default(), now };
    let mut actions = Vec::new();
    match &view.target {
        Ok(target) => follow(view, spec, target, &mut draft, &mut actions),
        Err(why) => {
            actions.push(Note::warning(scaler, "FailedGetScale", why.clone()).into());
            let message = format!("the HPA controller was unable to get the target's current scale: {why}");
            draft.set("AbleToScale", false, "FailedGetScale", message);
        }
    }
    if scaler.status.as_ref() != Some(&draft.status) {
        let updated = HorizontalPodAutoscaler { status: Some(draft.status), ..scaler.clone() };
        actions.push(Action::UpdateStatus(updated.into()));
    }
    Plan::of(actions).again_after(view.config.sync_period)
}

/// What is told when these steps have failed.
pub(super) fn failed(view: &View, error: &crate::Error, now: Timestamp) -> Plan {
    let scaler = view.scaler.as_ref();
    let wanted = plan(view, now).actions.into_iter().find_map(|action| match action {
        Action::Event(note) if note.reason == "SuccessfulRescale" => Some(note.message),
        _ => None,
    });
    let Some(wanted) = wanted else {
        return Plan::of(vec![Note::warning(scaler, "FailedUpdateStatus", error.to_string()).into()]);
    };
    let mut draft = Draft { status: scaler.status.clone().unwrap_or_default(), now };
    let message = format!("the HPA controller was unable to update the target scale: {error}");
    draft.set("AbleToScale", false, "FailedUpdateScale", message);
    let note = Note::warning(scaler, "FailedRescale", format!("{wanted}; error: {error}"));
    let updated = HorizontalPodAutoscaler { status: Some(draft.status), ..scaler.clone() };
    Plan::of(vec![note.into(), Action::UpdateStatus(updated.into())])
}

fn follow(
    view: &View,
    spec: &HorizontalPodAutoscalerSpec,
    target: &Target,
    draft: &mut Draft,
    actions: &mut Vec<Action>,
) {
    let message = "the HPA controller was able to get the target's current scale";
    draft.set("AbleToScale", true, "SucceededGetScale", message);
    let metrics: Vec<_> = view.proposals.iter().flatten().map(|proposal| proposal.status.clone()).collect();
    draft.status.current_metrics = Some(metrics).filter(|metrics| !metrics.is_empty());
    draft.status.current_replicas = Some(target.wanted);
    for refusal in view.proposals.iter().filter_map(|proposal| proposal.as_ref().err()) {
        actions.push(Note::warning(view.scaler.as_ref(), refusal.event, refusal.cause.clone()).into());
    }
    let Some((size, reason)) = decide(view, spec, target, draft, actions) else { return };
    draft.status.desired_replicas = size;
    if !note_zero(draft, size, !is_paused(&view.scaler, target)) || size == target.wanted {
        return;
    }
    let key =
        Key::new(view.scaler.metadata.namespace.clone().unwrap_or_default(), &spec.scale_target_ref.name);
    let object = Object::new(target.resource.clone(), key, &target.uid);
    let body = json!({"spec": {"replicas": size}});
    actions.push(Patch { target: object, subresource: Some("scale"), body }.amend());
    let message = format!("New size: {size}; reason: {reason}");
    actions.push(Note::normal(view.scaler.as_ref(), "SuccessfulRescale", message).into());
    let message = format!("the HPA controller was able to update the target scale to {size}");
    draft.set("AbleToScale", true, "SucceededRescale", message);
    draft.status.last_scale_time = Some(Time(draft.now));
}

/// Keeps the condition `ScaledToZero`, and says whether the target may be scaled now. The condition is written a period before the
/// last pod goes: a target at zero without it would be taken for paused, for good.
fn note_zero(draft: &mut Draft, size: i32, is_active: bool) -> bool {
    let known = draft.status.conditions.iter().flatten().find(|known| known.type_ == SCALED_TO_ZERO);
    let was = known.is_some_and(|known| known.status == "True");
    if size == 0 && is_active {
        draft.set(SCALED_TO_ZERO, true, SCALED_TO_ZERO, "the HPA controller scaled the workload to zero");
    } else if was {
        draft.set(
            SCALED_TO_ZERO,
            false,
            "NotScaledToZero",
            "the HPA controller did not scale the workload to zero",
        );
    }
    size > 0 || was
}

/// The size that the target is to have, and why; none if nobody can tell.
fn decide(
    view: &View,
    spec: &HorizontalPodAutoscalerSpec,
    target: &Target,
    draft: &mut Draft,
    actions: &mut Vec<Action>,
) -> Option<(i32, String)> {
    let ((least, most), current) = (range(spec), target.wanted);
    if is_paused(&view.scaler, target) {
        let message = "scaling is disabled since the replica count of the target is zero";
        draft.set("ScalingActive", false, "ScalingDisabled", message);
        return Some((0, String::new()));
    }
    if current > most {
        return Some((most, "Current number of replicas above Spec.MaxReplicas".into()));
    }
    if current < least {
        return Some((least, "Current number of replicas below Spec.MinReplicas".into()));
    }
    let (wanted, metric) = match highest(&view.proposals, current) {
        Ok(highest) => highest,
        Err((refusal, count)) => {
            draft.set("ScalingActive", false, refusal.reason, refusal.message.clone());
            let all = view.proposals.len();
            let first = format!("{}{}", refusal.about, refusal.cause);
            let message = format!("invalid metrics ({count} invalid out of {all}), first error is: {first}");
            actions.push(Note::warning(view.scaler.as_ref(), "FailedComputeMetricsReplicas", message).into());
            return None;
        }
    };
    let message = format!("the HPA was able to successfully calculate a replica count from {metric}");
    draft.set("ScalingActive", true, "ValidMetricFound", message);
    let limits = Limits { spec, config: &view.config, memory: &view.memory, current, now: draft.now };
    let (stable, why, message) = limits.stabilize(wanted);
    draft.set("AbleToScale", true, why, message);
    let (size, why, message) = limits.limit(stable);
    draft.set("ScalingLimited", size != stable, why, message);
    let reason =
        if wanted > current { format!("{metric} above target") } else { "All metrics below target".into() };
    Some((size, reason))
}
