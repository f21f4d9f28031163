//! Internal crate, without a stable API: the resource metrics API, `metrics.k8s.io`, for `kubectl top` and
//! HorizontalPodAutoscalers (HPAs).
//!
//! [`MetricsServer`] is an HTTP [`tower::Service`] to which an API server forwards that group's requests.
//! [`MetricsServer::run`] scrapes every kubelet through the API server's `nodes/proxy` subresource. It does the job of
//! upstream's metrics-server, and works with any cluster and any kubelet that serves `/metrics/resource`. It keeps no
//! history, and collects only CPU and memory.
//!
//! # Start here
//! Create a [`MetricsServer`] from a [`Config`], spawn [`MetricsServer::run`], and send requests to a clone.
//!
//! ```
//! use http::Request;
//! use kube_ctrl_metrics::{Config, MetricsServer};
//! use tokio_util::sync::CancellationToken;
//! use tower::ServiceExt;
//! # use std::convert::Infallible;
//!
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let nodes = r#"{"metadata": {}, "items": [{"metadata": {"name": "n1"}}]}"#;
//! # let looks = std::sync::atomic::AtomicU64::new(1);
//! # let api = tower::service_fn(move |request: Request<kube::client::Body>| {
//! #     let look = looks.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
//! #     let measured = format!("node_cpu_usage_seconds_total {look} {look}000\nnode_memory_working_set_bytes 2048 {look}000\n");
//! #     let text = if request.uri().path().ends_with("/metrics/resource") { measured } else { nodes.to_owned() };
//! #     async move { Ok::<_, Infallible>(http::Response::new(http_body_util::Full::new(bytes::Bytes::from(text)))) }
//! # });
//! # let client = kube::Client::new(api, "default");
//! let server = MetricsServer::new(Config::default());
//! tokio::spawn(server.clone().run(client, CancellationToken::new()));
//! tokio::time::sleep(std::time::Duration::from_secs(20)).await;
//! let request = Request::get("/apis/metrics.k8s.io/v1beta1/nodes").body(())?;
//! let answer = server.oneshot(request).await?;
//! let text = String::from_utf8(answer.into_body().collect().await?.to_bytes().to_vec())?;
//! assert!(text.contains(r#""usage":{"cpu":"1","memory":"2Ki"}"#), "{text}");
//! # Ok(())
//! # }
//! # use http_body_util::BodyExt;
//! ```
//!
//! # Behaviour
//! - Authorization is left to the caller: the service answers every request. The client needs permission to `get` and
//!   `list` nodes and pods, and to `get` `nodes/proxy`.
//! - CPU usage is the average between two scrapes, [`Config::resolution`] apart; for a pod that has run for 10 s when
//!   first scraped, it is the average since its start. Memory usage is from the latest scrape.
//! - Incomplete metrics are omitted, never estimated: nodes whose last scrape failed, pods that are not running, and
//!   pods with a container that has only one sample.
//! - A kubelet is trusted only for the pods on its own node.
//! - The API server evaluates selectors: pods and nodes are listed with the selectors of the request.
//! - At most [`Config::parallel`] nodes are scraped concurrently, and response size is limited.
//!
//! # Modules
//! Lowest first. A module uses only those before it.
//!
//! | layer | modules | what belongs there |
//! |---|---|---|
//! | settings | `config` | the scrape interval and limits |
//! | samples | `text`, `store` | parsing a kubelet's response; the last two samples of each series, and the usage between them |
//! | requests | `route`, `accept`, `source` | request paths and content negotiation; requests to the API server |
//! | responses | `objects`, `discovery`, `openapi` | the JSON of node and pod metrics, of API discovery and of the OpenAPI document |
//! | service | `server`, `collect` | [`MetricsServer`], which answers requests from the samples, and its scrape loop |

mod accept;
mod collect;
mod config;
mod discovery;
mod objects;
mod openapi;
mod route;
mod server;
mod source;
mod store;
#[cfg(test)]
mod tests;
mod text;

pub use config::Config;
pub use server::{Body, MetricsServer};
