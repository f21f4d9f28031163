//! Traces CRI calls, and passes the trace context to the runtime.

use cri_client::CallObserver;
use cri_client::tonic::Code;
use kube_shared_telemetry::trace::Span;

struct CallSpan(Span);

pub(super) fn observe(service: &'static str, method: &'static str) -> Option<Box<dyn CallObserver>> {
    let span = Span::grpc_client(service, method);
    if span.has_context() { Some(Box::new(CallSpan(span))) } else { None }
}

impl CallObserver for CallSpan {
    fn add_metadata(&self, metadata: &mut cri_client::tonic::metadata::MetadataMap) {
        self.0.inject(metadata.as_mut());
    }

    fn finish(&self, code: Code, message: &str) {
        self.0.record_grpc_status(code.into(), message);
    }
}

#[cfg(test)]
mod tests {
    use kube_shared_telemetry::trace::testing::Collector;
    use kube_shared_telemetry::trace::{Process, Tracer};

    use crate::Clock;
    use crate::adapter::cri::CriRuntime;
    use crate::seam::{ContainerId, Runtime};

    #[tokio::test]
    async fn cri_call_is_traced_and_carries_trace_context() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("grpc");
        let server = Collector::start(&socket).unwrap();
        let tracer =
            Tracer::new(&server.config(1_000_000), Process::new("kubelet", Clock::system())).unwrap();
        let runtime = CriRuntime::connect(&socket).await.unwrap();
        let id = ContainerId("c".to_owned());
        tracer.start("sync").instrument(runtime.start_container(&id)).await.unwrap();
        tracer.flush().await;
        let call = server.span("runtime.v1.RuntimeService/StartContainer").unwrap();
        assert_eq!(call.parent_id, server.span("sync").unwrap().span_id);
        assert_eq!(call.attributes["rpc.grpc.status_code"], "0");
        assert_eq!(server.traceparent("/runtime.v1.RuntimeService/StartContainer"), Some(call.traceparent()));
    }
}
