//! Answers the queries of a diagnosis from the API server.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use http::{Request, Response};
use http_body_util::{BodyExt, Empty, Limited};
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use kube::client::Body;
use serde_json::Value;
use tokio::time::timeout;

use crate::diagnosis::kind::{Kind, POD};
use crate::diagnosis::probe::Outcome;
use crate::diagnosis::{LogQuery, Observed, Page, ProbeQuery, Query};
use crate::error::{ConsoleError, Result, invalid};
use crate::ingress_client;
use crate::target::{JSON, ResourceRef, fetch, memory_size, text};

/// The most API requests for one evaluation. Further objects stay unknown.
const MAX_QUERIES: usize = 1024;
/// The memory for the related objects of one evaluation, in bytes. Further objects stay unknown.
const MAX_OBSERVED_BYTES: usize = 128 << 20;
pub(crate) const CONCURRENCY: usize = 8;
const POD_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_BODY_BYTES: usize = 256 << 10;

/// Runs `compute` until it asks for nothing new.
pub(crate) async fn evaluate<T>(client: &Client, compute: impl Fn(&Observed) -> T) -> T {
    evaluate_within(client, MAX_OBSERVED_BYTES, compute).await
}

async fn evaluate_within<T>(client: &Client, max_bytes: usize, compute: impl Fn(&Observed) -> T) -> T {
    let mut observed = Observed::at(Timestamp::now());
    let mut budget = MAX_QUERIES;
    let mut observed_bytes = 0;

    loop {
        let result = compute(&observed);
        let objects = observed.objects.take_unanswered();
        let probes = observed.probes.take_unanswered();
        let logs = observed.logs.take_unanswered();
        let requests = observed.requests.take_unanswered();

        // Pods are contacted last, since an object may still show that there is no need.
        if budget == 0 || observed_bytes > max_bytes {
            return result;
        } else if !objects.is_empty() {
            for queries in objects.chunks(CONCURRENCY) {
                let answers = answer_all(queries.to_vec(), &mut budget, |it| read_objects(client, it)).await;
                let pages = answers.iter().filter_map(|(_, page)| page.as_ref());
                observed_bytes += pages.flat_map(|page| &page.objects).map(memory_size).sum::<usize>();
                observed.add_objects(answers);
                if observed_bytes > max_bytes {
                    break;
                }
            }
        } else if !probes.is_empty() {
            observed.probes.extend(answer_all(probes, &mut budget, |it| probe(client, it)).await);
        } else if !logs.is_empty() {
            observed.logs.extend(answer_all(logs, &mut budget, |it| read_log(client, it)).await);
        } else if !requests.is_empty() {
            observed.requests.extend(answer_all(requests, &mut budget, ingress_client::send).await);
        } else {
            return result;
        }
    }
}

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

pub(crate) fn resource(kind: Kind) -> ResourceRef {
    ResourceRef::new(kind.group, kind.version, kind.resource)
}

/// Reads only the first page of a list, which is enough to find a cause.
async fn read_objects(client: &Client, query: Query) -> Option<Page> {
    let all = resource(query.kind).named(&query.namespace, &query.name);
    let target = ResourceRef { labels: query.labels, fields: query.fields, ..all };
    let mut is_truncated = false;
    let objects = if query.is_sample {
        typed_items(fetch(client, target.request("", &[("limit", "1")]).ok()?).await.ok()?)
    } else if query.name.is_empty() {
        let (list, next) = target.page(client, JSON, "").await.ok()?;
        is_truncated = !next.is_empty();
        typed_items(list)
    } else {
        match target.get::<Value>(client).await {
            Ok(object) => vec![object],
            Err(ConsoleError::Rejected { code: 404, .. }) => Vec::new(),
            Err(_) => return None,
        }
    };

    Some(Page { objects, is_truncated })
}

/// Returns the items of a list, with the type fields that the API server leaves out.
pub(crate) fn typed_items(mut list: Value) -> Vec<Value> {
    let mut objects = list["items"].as_array_mut().map(std::mem::take).unwrap_or_default();
    objects.retain(Value::is_object);

    for object in objects.iter_mut().filter(|it| it["kind"].is_null()) {
        object["apiVersion"] = list["apiVersion"].clone();
        object["kind"] = text(&list["kind"]).strip_suffix("List").into();
    }
    objects
}

async fn read_log(client: &Client, LogQuery { pod, log }: LogQuery) -> Option<String> {
    let previous = log.previous.to_string();
    let query = [("container", log.container.as_str()), ("previous", &previous), ("tailLines", "20")];
    let request = resource(POD).named(&pod.namespace, &pod.name).request("log", &query).ok()?;

    let read = async {
        let response = send_once(client, request).await.ok().filter(|it| it.status().is_success())?;
        Some(String::from_utf8_lossy(&read_body(response).await).into_owned())
    };
    timeout(POD_TIMEOUT, read).await.ok()?
}

async fn probe(client: &Client, query: ProbeQuery) -> Outcome {
    match timeout(POD_TIMEOUT, get_root(client, query)).await {
        Ok(result) => result.unwrap_or_else(|error| Outcome::Failed(error.to_string())),
        Err(_) => Outcome::TimedOut,
    }
}

async fn get_root(client: &Client, ProbeQuery { pod, port, scheme }: ProbeQuery) -> Result<Outcome> {
    let scheme = scheme.to_string().to_lowercase();
    let target = resource(POD).named(&pod.namespace, &format!("{scheme}:{}:{port}", pod.name));
    let mut request = target.request("proxy", &[])?;
    *request.uri_mut() = format!("{}/", request.uri().path()).parse().map_err(invalid)?;

    let response = send_once(client, request).await?;
    let code = response.status().as_u16();
    let body = if code < 400 { Bytes::new() } else { read_body(response).await };
    Ok(Outcome::of_response(code, &body))
}

/// Sends a request without the client's retries, which would repeat a refused connection (a 503) for minutes.
async fn send_once(client: &Client, request: Request<Vec<u8>>) -> Result<Response<Body>> {
    // The client cannot retry a streamed body, and the only public source of one is a response.
    let empty =
        tower::service_fn(|_| std::future::ready(Ok::<_, Infallible>(Response::new(Empty::<Bytes>::new()))));
    let streamed = Client::new(empty, "").send(Request::new(Body::empty())).await?.into_body();

    Ok(client.send(request.map(|_| streamed)).await?)
}

/// Returns nothing if the body is too long or breaks off.
async fn read_body(response: Response<Body>) -> Bytes {
    let body = Limited::new(response.into_body(), MAX_BODY_BYTES).collect().await;
    body.map(|it| it.to_bytes()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::target::tests::endless_client;

    #[tokio::test]
    async fn evaluation_stops_reading_at_its_memory_limit() {
        let compute = |observed: &Observed| {
            let known = (0..100).filter(|number| observed.list(POD, &number.to_string()).is_some()).count();
            (known, observed.omissions())
        };

        let (known, omissions) = evaluate_within(&endless_client(100), 1 << 20, compute).await;
        assert_eq!(known, CONCURRENCY);
        assert!(omissions.last().unwrap().starts_with("Some checks were skipped"), "{omissions:?}");
    }
}
