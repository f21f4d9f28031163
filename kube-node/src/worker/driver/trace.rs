//! The spans of pod syncs.

use kube_api_trace::Span;

use super::PodWorker;
use crate::pod::plan::DesiredPodState;

/// The span of the sync in progress. Upstream's sync blocks on its operations. Here each operation ends in another sync,
/// so the span is kept until none is running, and a pod's start is one trace.
#[derive(Default)]
pub(super) struct SyncSpan(Option<(&'static str, Span)>);

impl SyncSpan {
    pub(super) fn get(&self) -> Span {
        self.0.as_ref().map(|(_, span)| span.clone()).unwrap_or_default()
    }
}

impl PodWorker {
    /// Starts a span, unless one for the same stage of the pod's life is open.
    pub(super) fn open_sync_span(&mut self, desired: DesiredPodState) {
        let name = match desired {
            _ if !self.context.tracer.is_enabled() => return,
            DesiredPodState::Run => "syncPod",
            _ if self.is_stopped() => "syncTerminatedPod",
            _ => "syncTerminatingPod",
        };
        if self.sync_span.0.as_ref().is_some_and(|(open, _)| *open == name) {
            return;
        }
        let metadata = &self.pod.metadata;
        let [namespace, pod, uid] = [&metadata.namespace, &metadata.name, &metadata.uid]
            .map(|field| field.as_deref().unwrap_or_default());
        let mut span = self.context.tracer.start(name).with("k8s.pod.uid", uid).with("k8s.pod.name", pod);
        span = span.with("k8s.pod", format_args!("{namespace}/{pod}")).with("k8s.namespace.name", namespace);
        if desired == DesiredPodState::Run {
            let is_new = self.pod.status.as_ref().is_none_or(|status| status.start_time.is_none());
            span = span.with("k8s.pod.update_type", if is_new { "create" } else { "sync" });
        }
        self.sync_span.0 = Some((name, span));
    }

    pub(super) fn close_sync_span_if_idle(&mut self) {
        self.sync_span.0.take_if(|_| self.memory.in_flight.is_empty());
    }
}
