//! Answers the queries of a diagnosis from the API server.
//!
//! A diagnosis does no I/O. It records the inputs that it lacks in an [`Observed`], and the driver reads them and runs
//! it again, until it lacks nothing or a limit is reached.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Empty, Limited};
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use kube::client::Body;
use serde_json::Value;
use tokio::time::timeout;

use crate::diagnosis::kind::{Kind, POD};
use crate::diagnosis::probe::Outcome;
use crate::diagnosis::{Extent, LogQuery, Observed, Page, ProbeQuery, Query};
use crate::error::{ConsoleError, Result, invalid};
use crate::ingress_client;
use crate::target::{JSON, ResourceRef, fetch, memory_size, take_items};

/// The most API requests for one evaluation. Further objects stay unknown.
const MAX_QUERIES: usize = 1024;
/// The memory for the related objects of one evaluation, in bytes. Further objects stay unknown.
const MAX_OBSERVED_BYTES: usize = 128 << 20;
pub(crate) const CONCURRENCY: usize = 8;
/// The time limit for reading a log, and for a probe.
const POD_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_BODY_BYTES: usize = 256 << 10;
const LOG_TAIL_LINES: &str = "20";

/// Runs `compute` until it asks for nothing new.
pub(crate) async fn evaluate<T>(client: &Client, compute: impl Fn(&Observed) -> T) -> T {
    evaluate_within(client, MAX_OBSERVED_BYTES, compute).await
}

pub(crate) fn resource(kind: Kind) -> ResourceRef {
    ResourceRef::new(kind.group, kind.version, kind.resource)
}

async fn evaluate_within<T>(client: &Client, max_bytes: usize, compute: impl Fn(&Observed) -> T) -> T {
    let mut observed = Observed::at(Timestamp::now());
    let mut budget = MAX_QUERIES;
    let mut observed_bytes = 0;

    loop {
        let result = compute(&observed);
        if budget == 0 || observed_bytes > max_bytes {
            return result;
        }

        // The queries that this round does not answer are asked again in the next one, if they still matter.
        let objects = observed.objects.take_unanswered();
        let probes = observed.probes.take_unanswered();
        let logs = observed.logs.take_unanswered();
        let requests = observed.requests.take_unanswered();

        // Pods are contacted last, since an object may still show that there is no need.
        if !objects.is_empty() {
            for queries in objects.chunks(CONCURRENCY) {
                let answers =
                    answer_all(queries.to_vec(), &mut budget, |query| read_objects(client, query)).await;
                let pages = answers.iter().filter_map(|(_, page)| page.as_ref());
                observed_bytes += pages.flat_map(|page| &page.objects).map(memory_size).sum::<usize>();
                observed.add_objects(answers);
                if observed_bytes > max_bytes {
                    break;
                }
            }
        } else if !probes.is_empty() {
            let answers = answer_all(probes, &mut budget, |query| probe(client, query)).await;
            observed.probes.extend(answers);
        } else if !logs.is_empty() {
            let answers = answer_all(logs, &mut budget, |query| read_log(client, query)).await;
            observed.logs.extend(answers);
        } else if !requests.is_empty() {
            let answers = answer_all(requests, &mut budget, ingress_client::send).await;
            observed.requests.extend(answers);
        } else {
            return result;
        }
    }
}

/// Answers as many queries as `budget` allows, and subtracts them from it.
async fn answer_all<Q: Clone, F: Future>(
    mut queries: Vec<Q>,
    budget: &mut usize,
    answer: impl Fn(Q) -> F,
) -> Vec<(Q, F::Output)> {
    queries.truncate(*budget);
    *budget -= queries.len();

    let answers: Vec<_> = stream::iter(queries.clone()).map(answer).buffered(CONCURRENCY).collect().await;
    queries.into_iter().zip(answers).collect()
}

/// Returns `None` if the objects cannot be read. The cause is dropped, since a diagnosis goes on without them
/// whatever it is.
async fn read_objects(client: &Client, query: Query) -> Option<Page> {
    try_read_objects(client, query).await.ok()
}

async fn try_read_objects(client: &Client, query: Query) -> Result<Page> {
    let Query { kind, namespace, extent, labels, fields } = query;
    let collection = ResourceRef { namespace, labels, fields, ..resource(kind) };

    match extent {
        Extent::FirstPage => {
            let page = collection.page(client, JSON, None).await?;
            Ok(Page { objects: take_items(page.list), is_truncated: page.next.is_some() })
        }
        Extent::FirstObject => {
            let request = collection.request("", &[("limit", "1")])?;
            let list = fetch(client, request).await?;
            Ok(Page { objects: take_items(list), is_truncated: false })
        }
        Extent::Named(name) => {
            let target = ResourceRef { name, ..collection };
            let objects = match target.get::<Value>(client).await {
                Ok(object) => vec![object],
                Err(ConsoleError::Rejected { code: StatusCode::NOT_FOUND, .. }) => Vec::new(),
                Err(error) => return Err(error),
            };
            Ok(Page { objects, is_truncated: false })
        }
    }
}

/// Returns `None` if the log cannot be read in time. A finding then only lacks its quotation.
async fn read_log(client: &Client, query: LogQuery) -> Option<String> {
    let LogQuery { pod, log } = query;
    let previous = log.previous.to_string();
    let parameters =
        [("container", log.container.as_str()), ("previous", &previous), ("tailLines", LOG_TAIL_LINES)];
    let request = resource(POD).named(&pod.namespace, &pod.name).request("log", &parameters).ok()?;

    timeout(POD_TIMEOUT, read_text(client, request)).await.ok()?
}

async fn read_text(client: &Client, request: Request<Vec<u8>>) -> Option<String> {
    let response = send_once(client, request).await.ok()?;
    if !response.status().is_success() {
        return None;
    }

    let body = read_body(response).await;
    Some(String::from_utf8_lossy(&body).into_owned())
}

async fn probe(client: &Client, query: ProbeQuery) -> Outcome {
    match timeout(POD_TIMEOUT, get_root(client, query)).await {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(error)) => Outcome::Failed(error.to_string()),
        Err(_) => Outcome::TimedOut,
    }
}

/// Sends `GET /` to a pod through the API server.
async fn get_root(client: &Client, query: ProbeQuery) -> Result<Outcome> {
    let ProbeQuery { pod, port, scheme } = query;
    let target = resource(POD).named(&pod.namespace, &format!("{}:{}:{port}", scheme.as_str(), pod.name));
    let mut request = target.request("proxy", &[])?;
    *request.uri_mut() = format!("{}/", request.uri().path()).parse().map_err(invalid)?;

    // Only the body of an error matters, since it tells whether the pod or the API server has answered.
    let response = send_once(client, request).await?;
    let status = response.status();
    let body = if status < StatusCode::BAD_REQUEST { Bytes::new() } else { read_body(response).await };
    Ok(Outcome::of_response(status.as_u16(), &body))
}

/// Sends a request without the client's retries, which would repeat a refused connection (a 503) for minutes.
async fn send_once(client: &Client, request: Request<Vec<u8>>) -> Result<Response<Body>> {
    // The client cannot retry a streamed body, and the only public source of one is a response.
    let empty =
        tower::service_fn(|_| std::future::ready(Ok::<_, Infallible>(Response::new(Empty::<Bytes>::new()))));
    let streamed = Client::new(empty, "").send(Request::new(Body::empty())).await?.into_body();

    Ok(client.send(request.map(|_| streamed)).await?)
}

/// Returns no bytes if the body is too long or breaks off.
async fn read_body(response: Response<Body>) -> Bytes {
    let body = Limited::new(response.into_body(), MAX_BODY_BYTES).collect().await;
    body.map(|collected| collected.to_bytes()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Pod;

    use super::*;
    use crate::target::tests::endless_client;

    #[tokio::test]
    async fn evaluation_stops_reading_at_its_memory_limit() {
        let compute = |observed: &Observed| {
            let known = (0..100).filter(|number| observed.list::<Pod>(&number.to_string()).is_some()).count();
            (known, observed.omissions())
        };

        let (known, omissions) = evaluate_within(&endless_client(100), 1 << 20, compute).await;
        assert_eq!(known, CONCURRENCY);
        assert!(omissions.last().unwrap().starts_with("Some checks were skipped"), "{omissions:?}");
    }
}
