use std::time::Duration;

use http::request::Parts;
use http::{HeaderMap, Request, StatusCode};
use kube_shared_base::Clock;
use tempfile::TempDir;

use crate::trace::config::ALWAYS;
use crate::trace::exporter::{MAX_BATCH, MAX_QUEUED};
use crate::trace::testing::Collector;
use crate::trace::{Caller, Process, Span, Tracer};

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";

fn start(sampling_rate: i32) -> (Tracer, Collector, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let collector = Collector::start(&dir.path().join("otlp")).unwrap();
    let process = Process { seed: 1, ..Process::new("test", Clock::system()) };
    (Tracer::new(&collector.config(sampling_rate), process).unwrap(), collector, dir)
}

fn request(flags: &str) -> Parts {
    let request =
        Request::get("/a?token=secret").header("traceparent", format!("00-{TRACE}-b7ad6b7169203331-{flags}"));
    request.header("tracestate", "a=b").header("baggage", "c=d").body(()).unwrap().into_parts().0
}

#[tokio::test]
async fn trusted_caller_decides_sampling_and_its_context_is_passed_on() {
    let (tracer, collector, _dir) = start(0);
    let mut sent = HeaderMap::new();
    let call = async {
        let span = Span::client("call").with("long", "é".repeat(600));
        span.inject(&mut sent);
        span.record_http_status(StatusCode::NOT_FOUND);
    };
    tracer.start_server("serve", &request("01"), Caller::Trusted).instrument(call).await;
    tracer.flush().await;
    let [serve, call] = ["serve", "call"].map(|name| collector.span(name).unwrap());
    assert_eq!(
        [&serve.trace_id, &serve.parent_id, &call.parent_id],
        [TRACE, "b7ad6b7169203331", serve.span_id.as_str()]
    );
    assert_eq!([&serve.attributes["service.name"], &serve.attributes["http.target"]], ["test", "/a"]);
    assert_eq!((call.is_error, call.attributes["long"].len()), (true, 1024));
    let sent = ["traceparent", "tracestate", "baggage"].map(|name| sent[name].to_str().unwrap());
    assert_eq!(sent, [call.traceparent().as_str(), "a=b", "c=d"]);
}

#[tokio::test]
async fn unsampled_trace_is_passed_on_but_not_exported() {
    let (tracer, collector, _dir) = start(ALWAYS);
    let mut sent = HeaderMap::new();
    let span = tracer.start_server("serve", &request("00"), Caller::Trusted);
    span.instrument(async { Span::client("call").inject(&mut sent) }).await;
    tracer.flush().await;
    let sent = sent["traceparent"].to_str().unwrap();
    assert!(sent.contains(TRACE) && sent.ends_with("-00"), "{sent}");
    assert!(collector.spans().is_empty());
}

#[tokio::test]
async fn sampling_rate_applies_to_new_traces() {
    let (tracer, _collector, _dir) = start(ALWAYS / 10);
    let recorded = (0..1000).filter(|_| tracer.start("root").is_recording()).count();
    assert!((70..130).contains(&recorded), "{recorded}");
}

#[tokio::test]
async fn full_queue_drops_spans() {
    let (tracer, collector, _dir) = start(ALWAYS);
    (0..2 * MAX_QUEUED).for_each(|_| drop(tracer.start("root")));
    tracer.flush().await;
    assert_eq!(collector.spans().len(), MAX_QUEUED);
}

#[tokio::test]
async fn spans_that_end_outside_the_runtime_are_exported_without_a_flush() {
    let (tracer, collector, _dir) = start(ALWAYS);
    std::thread::spawn(move || (0..MAX_BATCH).for_each(|_| drop(tracer.start("root")))).join().unwrap();
    let exported = async {
        while collector.spans().len() < MAX_BATCH {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    assert!(tokio::time::timeout(Duration::from_secs(120), exported).await.is_ok());
}

#[tokio::test]
async fn export_resumes_when_the_collector_appears() {
    let (tracer, _, dir) = start(ALWAYS);
    std::fs::remove_file(dir.path().join("otlp")).unwrap();
    drop(tracer.start("lost"));
    tracer.flush().await;
    let collector = Collector::start(&dir.path().join("otlp")).unwrap();
    drop(tracer.start("kept"));
    tracer.flush().await;
    assert_eq!(Vec::from_iter(collector.spans().into_iter().map(|span| span.name)), ["kept"]);
}

#[tokio::test]
async fn empty_span_hides_the_current_one() {
    let (tracer, _collector, _dir) = start(ALWAYS);
    let server = async { Span::default().instrument(async { Span::child("step").has_context() }).await };
    assert!(!tracer.start("client").instrument(server).await);
}
