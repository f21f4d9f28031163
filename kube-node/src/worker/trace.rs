//! The spans of pod syncs.

use kube_shared_telemetry::trace::{Span, Tracer};

use super::tracked_pod::TrackedPod;
use crate::pod::{plan::SyncKind, uid::uid_of};

/// The span of the sync in progress. Upstream's sync blocks on its operations. Here each operation ends in
/// another sync, so the span is kept until none is running, and a pod's start is one trace.
#[derive(Default)]
pub(super) struct SyncSpan(Option<OpenSpan>);

struct OpenSpan {
    kind: SyncKind,
    span: Span,
}

impl SyncSpan {
    /// Returns the open span, or else one that records nothing.
    pub(super) fn get(&self) -> Span {
        self.0.as_ref().map_or_default(|open| open.span.clone())
    }

    /// Starts a span, unless one of the same kind is open.
    pub(super) fn open(&mut self, tracer: &Tracer, pod: &TrackedPod, kind: SyncKind) {
        if !tracer.is_enabled() || self.0.as_ref().is_some_and(|open| open.kind == kind) {
            return;
        }

        let span_name = match kind {
            SyncKind::Running => "syncPod",
            SyncKind::Terminating => "syncTerminatingPod",
            SyncKind::Terminated => "syncTerminatedPod",
        };
        let metadata = &pod.current().metadata;
        let namespace = metadata.namespace.as_deref().unwrap_or_default();
        let name = metadata.name.as_deref().unwrap_or_default();

        let mut span = tracer
            .start(span_name)
            .with("k8s.pod.uid", uid_of(pod.current()))
            .with("k8s.pod.name", name)
            .with("k8s.pod", format_args!("{namespace}/{name}"))
            .with("k8s.namespace.name", namespace);
        if kind == SyncKind::Running {
            span = span.with("k8s.pod.update_type", if pod.is_new() { "create" } else { "sync" });
        }
        self.0 = Some(OpenSpan { kind, span });
    }

    pub(super) fn close(&mut self) {
        self.0 = None;
    }
}
