//! Runs summaries and diagnoses against the API server.

use futures::{StreamExt, stream};
use kube::Client;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::diagnosis::kind::SECRET;
use crate::diagnosis::{Observed, Query, TraceOptions, diagnose};
use crate::error::{ConsoleError, Result, invalid};
use crate::summary::summarize;
use crate::target::{JSON, ResourceRef, text};

/// The most API requests for one call. Further objects stay unknown.
const MAX_QUERIES: usize = 512;
const MAX_TARGETS: usize = 32;
const CONCURRENCY: usize = 8;

#[derive(Deserialize)]
pub(super) struct SummaryRequest {
    target: ResourceRef,
    #[serde(default)]
    trace: TraceOptions,
}

pub(super) async fn summary(
    client: &Client,
    SummaryRequest { target, trace }: SummaryRequest,
) -> Result<Value> {
    let object: Value = target.get(client).await?;
    Ok(evaluate(client, |observed| summarize(&object, &trace, observed)).await)
}

/// Returns a finding, or null, for each of a table's rows.
pub(super) async fn findings(client: &Client, targets: Vec<ResourceRef>) -> Result<Value> {
    if targets.len() > MAX_TARGETS {
        return Err(invalid(format!("at most {MAX_TARGETS} objects can be diagnosed at once")));
    }
    let get = |target: ResourceRef| async move { target.get::<Value>(client).await.unwrap_or_default() };
    let objects: Vec<Value> = stream::iter(targets).map(get).buffered(CONCURRENCY).collect().await;
    Ok(evaluate(client, |observed| json!(Vec::from_iter(objects.iter().map(|it| diagnose(it, observed)))))
        .await)
}

/// Runs `compute` until it asks for no further objects.
async fn evaluate(client: &Client, compute: impl Fn(&Observed) -> Value) -> Value {
    let mut observed = Observed::default();
    let mut budget = MAX_QUERIES;
    loop {
        let result = compute(&observed);
        let queries = Vec::from_iter(observed.take_unanswered().into_iter().take(budget));
        if queries.is_empty() {
            return result;
        }
        budget -= queries.len();
        let mut answers =
            stream::iter(queries).map(|query| answer(client, query)).buffer_unordered(CONCURRENCY);
        while let Some((query, objects)) = answers.next().await {
            observed.insert(query, objects);
        }
    }
}

/// Reads only the first page of a list, which is enough to find a cause.
async fn answer(client: &Client, query: Query) -> (Query, Option<Vec<Value>>) {
    let all =
        ResourceRef::new(query.kind.group, "v1", query.kind.resource).named(&query.namespace, &query.name);
    let target = ResourceRef { labels: query.labels.clone(), fields: query.fields.clone(), ..all };
    let mut objects = if query.name.is_empty() {
        let page = target.page(client, JSON, "").await.ok();
        page.map(|(mut page, _)| page["items"].as_array_mut().map(std::mem::take).unwrap_or_default())
    } else {
        match target.get::<Value>(client).await {
            Ok(object) => Some(vec![object]),
            Err(ConsoleError::Rejected { code: 404, .. }) => Some(Vec::new()),
            Err(_) => None,
        }
    };
    for object in objects.iter_mut().flatten().filter(|it| it.is_object()) {
        // The items of a list have no type fields.
        object["apiVersion"] = query.kind.api_version().into();
        object["kind"] = query.kind.name.into();
        if query.kind == SECRET {
            let values = object["data"].as_object_mut().into_iter().flat_map(|data| data.values_mut());
            values.filter(|value| !text(value).is_empty()).for_each(|value| *value = "(hidden)".into());
        }
    }
    (query, objects)
}
