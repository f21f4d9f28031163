//! gRPC server metrics by method and status code.

use std::sync::Arc;

use kube_shared_telemetry::prometheus::{DEFAULT_BUCKETS, Histogram, MetricType, TextEncoder};
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::metric_types::Counter;

/// The service, name and streaming type of each gRPC method, sorted for binary search.
const METHODS: [(&str, &str, RpcType); 41] = {
    use RpcType::{BidiStream, ServerStream, Unary};
    [
        ("etcdserverpb.Auth", "AuthDisable", Unary),
        ("etcdserverpb.Auth", "AuthEnable", Unary),
        ("etcdserverpb.Auth", "AuthStatus", Unary),
        ("etcdserverpb.Auth", "Authenticate", Unary),
        ("etcdserverpb.Auth", "RoleAdd", Unary),
        ("etcdserverpb.Auth", "RoleDelete", Unary),
        ("etcdserverpb.Auth", "RoleGet", Unary),
        ("etcdserverpb.Auth", "RoleGrantPermission", Unary),
        ("etcdserverpb.Auth", "RoleList", Unary),
        ("etcdserverpb.Auth", "RoleRevokePermission", Unary),
        ("etcdserverpb.Auth", "UserAdd", Unary),
        ("etcdserverpb.Auth", "UserChangePassword", Unary),
        ("etcdserverpb.Auth", "UserDelete", Unary),
        ("etcdserverpb.Auth", "UserGet", Unary),
        ("etcdserverpb.Auth", "UserGrantRole", Unary),
        ("etcdserverpb.Auth", "UserList", Unary),
        ("etcdserverpb.Auth", "UserRevokeRole", Unary),
        ("etcdserverpb.Cluster", "MemberAdd", Unary),
        ("etcdserverpb.Cluster", "MemberList", Unary),
        ("etcdserverpb.Cluster", "MemberPromote", Unary),
        ("etcdserverpb.Cluster", "MemberRemove", Unary),
        ("etcdserverpb.Cluster", "MemberUpdate", Unary),
        ("etcdserverpb.KV", "Compact", Unary),
        ("etcdserverpb.KV", "DeleteRange", Unary),
        ("etcdserverpb.KV", "Put", Unary),
        ("etcdserverpb.KV", "Range", Unary),
        ("etcdserverpb.KV", "Txn", Unary),
        ("etcdserverpb.Lease", "LeaseGrant", Unary),
        ("etcdserverpb.Lease", "LeaseKeepAlive", BidiStream),
        ("etcdserverpb.Lease", "LeaseLeases", Unary),
        ("etcdserverpb.Lease", "LeaseRevoke", Unary),
        ("etcdserverpb.Lease", "LeaseTimeToLive", Unary),
        ("etcdserverpb.Maintenance", "Alarm", Unary),
        ("etcdserverpb.Maintenance", "Defragment", Unary),
        ("etcdserverpb.Maintenance", "Downgrade", Unary),
        ("etcdserverpb.Maintenance", "Hash", Unary),
        ("etcdserverpb.Maintenance", "HashKV", Unary),
        ("etcdserverpb.Maintenance", "MoveLeader", Unary),
        ("etcdserverpb.Maintenance", "Snapshot", ServerStream),
        ("etcdserverpb.Maintenance", "Status", Unary),
        ("etcdserverpb.Watch", "Watch", BidiStream),
    ]
};

/// The streaming type of a gRPC method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RpcType {
    Unary,
    /// The server sends a stream of responses.
    ServerStream,
    /// A bidirectional streaming RPC.
    BidiStream,
}

/// The number of gRPC status codes.
const STATUS_CODE_COUNT: usize = 17;

/// The `grpc_server_*` metrics of all methods.
#[derive(Debug)]
pub(in super::super) struct GrpcMetrics(Box<[MethodMetrics]>);

/// The message counters of a streaming gRPC method.
#[derive(Debug, Default)]
pub(in super::super) struct MessageCounters {
    pub(in super::super) received: Counter,
    pub(in super::super) sent: Counter,
}

#[derive(Debug, Default)]
struct MethodMetrics {
    started: Counter,
    /// The message counters, for streaming methods only. A unary method's message counts follow from its
    /// started and successful calls.
    messages: Option<Arc<MessageCounters>>,
    handled: [Counter; STATUS_CODE_COUNT],
    latency: Option<Histogram>,
}

impl MethodMetrics {
    fn new(kind: RpcType, extensive: bool) -> Self {
        let mut metrics = Self::default();
        if extensive {
            metrics.latency = Some(Histogram::new(DEFAULT_BUCKETS));
        }
        if kind != RpcType::Unary {
            metrics.messages = Some(Arc::default());
        }
        metrics
    }

    fn messages_received(&self) -> u64 {
        match &self.messages {
            Some(messages) => messages.received.get(),
            None => self.started.get(),
        }
    }

    fn messages_sent(&self) -> u64 {
        match &self.messages {
            Some(messages) => messages.sent.get(),
            None => self.handled[Code::Ok as usize].get(),
        }
    }
}

impl GrpcMetrics {
    /// Creates zeroed metrics. `extensive` adds latency histograms.
    pub(super) fn new(extensive: bool) -> Self {
        Self(METHODS.iter().map(|(_, _, kind)| MethodMetrics::new(*kind, extensive)).collect())
    }

    /// Records the start of a call to the method at `path`.
    pub(in super::super) fn begin(&self, path: &str) -> InFlightCall<'_> {
        let method = method_index(path).and_then(|number| self.0.get(number));
        let mut start = None;
        if let Some(method) = method {
            if method.latency.is_some() {
                start = Some(Instant::now());
            }
            method.started.add(1);
        }
        InFlightCall { method, start }
    }

    /// Returns the message counters of the method at `path`, or `None` if it is not one of etcd's streaming
    /// methods.
    pub(in super::super) fn message_counters(&self, path: &str) -> Option<Arc<MessageCounters>> {
        self.0.get(method_index(path)?)?.messages.clone()
    }

    /// Encodes the `grpc_server_*` metric families.
    pub(super) fn encode(&self, encoder: &mut TextEncoder) {
        encoder.family("grpc_server_started_total", MetricType::Counter, "");
        for (method, labels) in self.labeled_methods() {
            encoder.sample(&labels, method.started.get());
        }

        encoder.family("grpc_server_msg_received_total", MetricType::Counter, "");
        for (method, labels) in self.labeled_methods() {
            encoder.sample(&labels, method.messages_received());
        }

        encoder.family("grpc_server_msg_sent_total", MetricType::Counter, "");
        for (method, labels) in self.labeled_methods() {
            encoder.sample(&labels, method.messages_sent());
        }

        encoder.family("grpc_server_handled_total", MetricType::Counter, "");
        for (method, [name, service, kind]) in self.labeled_methods() {
            // An outcome that has never occurred has no series.
            for (count, code) in method.handled.iter().zip(0..).filter(|(count, _)| count.get() > 0) {
                let code = go_code_name(Code::from_i32(code));
                encoder.sample(&[("grpc_code", code.as_str()), name, service, kind], count.get());
            }
        }

        if self.0.iter().any(|method| method.latency.is_some()) {
            encoder.family("grpc_server_handling_seconds", MetricType::Histogram, "");
            for (method, labels) in self.labeled_methods() {
                if let Some(latency) = &method.latency {
                    encoder.histogram(&labels, latency);
                }
            }
        }
    }

    fn labeled_methods(&self) -> impl Iterator<Item = (&MethodMetrics, MethodLabels)> {
        self.0.iter().zip(METHODS.map(|(service, name, kind)| method_labels(service, name, kind)))
    }
}

/// The names and values of the labels that identify a method.
type MethodLabels = [(&'static str, &'static str); 3];

fn method_labels(service: &'static str, name: &'static str, kind: RpcType) -> MethodLabels {
    let kind = match kind {
        RpcType::Unary => "unary",
        RpcType::ServerStream => "server_stream",
        RpcType::BidiStream => "bidi_stream",
    };
    [("grpc_method", name), ("grpc_service", service), ("grpc_type", kind)]
}

/// Returns the name of a status code as grpc-go spells it.
fn go_code_name(code: Code) -> String {
    match code {
        Code::Ok => "OK".into(),
        Code::Cancelled => "Canceled".into(),
        other => format!("{other:?}"),
    }
}

/// Returns the index of the method with a path such as `/etcdserverpb.KV/Txn`.
fn method_index(path: &str) -> Option<usize> {
    let key = path.strip_prefix('/')?.split_once('/')?;
    METHODS.binary_search_by(|(service, name, _)| (*service, *name).cmp(&key)).ok()
}

/// Returns the gRPC status code of a result.
pub(in super::super) fn code_of<T>(outcome: &Result<T, Status>) -> Code {
    outcome.as_ref().map_or_else(Status::code, |_| Code::Ok)
}

/// Tracks an in-flight call. Dropping it records the call as cancelled by the client.
#[derive(Debug)]
pub(in super::super) struct InFlightCall<'a> {
    method: Option<&'a MethodMetrics>,
    start: Option<Instant>,
}

impl InFlightCall<'_> {
    pub(in super::super) fn end(mut self, code: Code) {
        self.record(code);
    }

    fn record(&mut self, code: Code) {
        let Some(method) = self.method.take() else { return };
        if let Some(count) = method.handled.get(code as usize) {
            count.add(1);
        }
        if let (Some(times), Some(start)) = (&method.latency, self.start) {
            times.observe_duration(start.elapsed());
        }
    }
}

impl Drop for InFlightCall<'_> {
    fn drop(&mut self) {
        self.record(Code::Cancelled);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grpc_metrics_find_every_method_by_path() {
        for (at, (service, name, _)) in METHODS.iter().enumerate() {
            assert_eq!(method_index(&format!("/{service}/{name}")), Some(at));
        }
        for path in ["", "/", "/etcdserverpb.KV/Tx", "etcdserverpb.KV/Txn", "/etcdserverpb.KV/Txn/"] {
            assert_eq!(method_index(path), None, "{path}");
        }
    }

    #[test]
    fn grpc_metrics_count_each_call_once_with_its_code() {
        let calls = GrpcMetrics::new(true);
        calls.begin("/etcdserverpb.KV/Put").end(Code::Ok);
        drop(calls.begin("/etcdserverpb.KV/Put"));
        calls.begin("/etcdserverpb.KV/None").end(Code::Ok);
        let mut encoder = TextEncoder::default();
        calls.encode(&mut encoder);
        let text = encoder.finish();
        let labels = "grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"";
        for line in [
            format!("grpc_server_started_total{{{labels}}} 2"),
            format!("grpc_server_msg_sent_total{{{labels}}} 1"),
            format!("grpc_server_handled_total{{grpc_code=\"OK\",{labels}}} 1"),
            format!("grpc_server_handled_total{{grpc_code=\"Canceled\",{labels}}} 1"),
            format!("grpc_server_handling_seconds_count{{{labels}}} 2"),
        ] {
            assert!(text.lines().any(|found| found == line), "{line} in {text}");
        }
    }
}
