//! The demo image's entry point, a small HTTP server.

use std::convert::Infallible;
use std::path::Path;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::{SignalKind, signal};

/// Serves HTTP on port 8080 (or `$PORT`) until SIGTERM. `/` returns the pod's name. `/healthz` and `/readyz`
/// fail while `/tmp/unhealthy` or `/tmp/unready` exists, so that probes can be tested with `kubectl exec`.
pub(super) fn main(_: &[String]) -> i32 {
    let port = std::env::var("PORT").ok().and_then(|p| p.parse().ok()).unwrap_or(8080);
    match super::block_on(serve(port)) {
        Ok(Ok(())) => 0,
        Ok(Err(error)) | Err(error) => {
            super::tools::print_error(&format!("demo: port {port}: {error}"));
            1
        }
    }
}

async fn serve(port: u16) -> std::io::Result<()> {
    let listener = TcpListener::bind(("::", port)).await?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    super::tools::print_line(&format!("{} listens on port {port}", pod_name()));
    loop {
        tokio::select! {
            connection = listener.accept() => {
                if let Ok((stream, _)) = connection {
                    tokio::task::spawn_local(serve_connection(stream));
                }
            }
            _ = terminate.recv() => return Ok(()),
            _ = interrupt.recv() => return Ok(()),
        }
    }
}

async fn serve_connection(stream: TcpStream) {
    let peer = stream.peer_addr().map(|a| a.ip().to_canonical().to_string()).unwrap_or_default();
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        super::tools::print_line(&format!("{peer} {} {}", request.method(), request.uri()));
        let response = handle_request(request.uri().path());
        async move { Ok::<_, Infallible>(response) }
    });
    // Connection errors, such as a client disconnect, are ignored.
    let _ = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
}

fn handle_request(path: &str) -> Response<Full<Bytes>> {
    let (status, text) = match path {
        "/" => (StatusCode::OK, format!("{}\n", pod_name())),
        "/healthz" => (probe_status("/tmp/unhealthy"), String::new()),
        "/readyz" => (probe_status("/tmp/unready"), String::new()),
        _ => (StatusCode::NOT_FOUND, "not found\n".into()),
    };

    let mut response = Response::new(Full::from(text));
    *response.status_mut() = status;
    response
}

/// Returns the status for a probe that fails while `marker_file` exists.
fn probe_status(marker_file: &str) -> StatusCode {
    if Path::new(marker_file).exists() { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK }
}

/// Returns the hostname, which is the pod's name.
fn pod_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}
