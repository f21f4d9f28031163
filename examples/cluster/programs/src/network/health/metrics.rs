//! A component's `/metrics` page.

use http::{Request, StatusCode};
use kube_api::internal::write_process_metrics;
use kube_shared_telemetry::prometheus::MetricsPage;
use kube_shared_telemetry::zpages::ZPages;
use prometheus_client::registry::Registry;

use super::TextResponse;

/// Renders the metrics of a component and its process, in the format that the request prefers.
pub(crate) fn render<B>(registry: &Registry, pages: Option<&ZPages>, request: &Request<B>) -> TextResponse {
    // Protobuf is served only with native histograms, so without them there is no format to negotiate.
    let accept = if pages.is_none_or(|pages| pages.flags.has_native_histograms()) {
        request.headers().get(http::header::ACCEPT).and_then(|accept| accept.to_str().ok())
    } else {
        None
    };

    let page = MetricsPage::render(accept.unwrap_or_default(), |text| {
        text.registry(registry);
        write_process_metrics(text);
    });
    TextResponse::new(StatusCode::OK, page.content_type, page.body)
}
