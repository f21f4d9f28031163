//! Streams the logs of all pods that a selector matches, over one connection.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kube::Client;
use serde::Deserialize;
use serde_json::{Value, json};

use super::logs::MAX_LINE_BYTES;
use crate::body::Body;
use crate::diagnosis::Container;
use crate::diagnosis::kind::POD;
use crate::diagnosis::object::{created, name};
use crate::driver::resource;
use crate::error::{Result, invalid};
use crate::feed::{JsonLinesSender, read_line};
use crate::target::{JSON, ResourceRef, items, text};

const MAX_STREAMS: usize = 32;
const TAIL_LINES: &str = "500";
/// The time between two searches for new pods and restarted containers.
const LIST_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Deserialize)]
pub(super) struct WorkloadLogRequest {
    namespace: String,
    labels: String,
}

/// One run of a container.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Instance {
    pod: String,
    uid: String,
    container: String,
    restarts: u64,
}

pub(super) fn stream(client: Client, request: WorkloadLogRequest) -> Body {
    JsonLinesSender::body(async move |feed| {
        if request.labels.is_empty() {
            return Err(invalid("a selector is required"));
        }
        let pods = ResourceRef { labels: request.labels, ..resource(POD).named(&request.namespace, "") };
        let mut followed = BTreeSet::new();
        let mut streams = FuturesUnordered::new();
        feed.send(&json!({"begin": true})).await;

        loop {
            let mut instances = instances(&pods.page(&client, JSON, "").await?.0);
            followed.retain(|it| instances.contains(it));
            instances.retain(|it| !followed.contains(it));

            let omitted = instances.split_off(instances.len().min(MAX_STREAMS - streams.len()));
            for instance in instances {
                followed.insert(instance.clone());
                streams.push(follow(&client, &request.namespace, instance, &feed));
            }

            // The streams share the feed, and one that is not polled would keep its place in the queue.
            let pause = async {
                feed.send(&json!({"followed": followed.len(), "omitted": omitted.len()})).await;
                tokio::time::sleep(LIST_INTERVAL).await;
            };
            let forward = async {
                while streams.next().await.is_some() {}
                std::future::pending::<()>().await;
            };
            tokio::select! { () = pause => {}, () = forward => {} }
        }
    })
}

/// Returns the containers that have a log, those of the newest pods first.
fn instances(list: &Value) -> Vec<Instance> {
    let mut pods = Vec::from_iter(items(&list["items"]));
    pods.sort_by_key(|pod| std::cmp::Reverse(created(pod)));

    let mut all = Vec::new();
    for pod in pods {
        let started =
            Container::all(pod).into_iter().filter(|it| it.is_running() || it.last_exit().is_some());
        all.extend(started.map(|container| Instance {
            pod: name(pod).into(),
            uid: text(&pod["metadata"]["uid"]).into(),
            container: container.name().into(),
            restarts: container.restarts(),
        }));
    }
    all
}

/// Reports a failure as a line of the log, so that the other logs go on.
async fn follow(client: &Client, namespace: &str, instance: Instance, feed: &JsonLinesSender) {
    let source = format!("{}/{}", instance.pod, instance.container);
    let pod = resource(POD).named(namespace, &instance.pod);

    if let Err(error) = forward(client, &pod, &instance.container, &source, feed).await {
        feed.send(&json!({"source": source, "text": format!("The log cannot be read: {error}\n")})).await;
    }
}

async fn forward(
    client: &Client,
    pod: &ResourceRef,
    container: &str,
    source: &str,
    feed: &JsonLinesSender,
) -> Result<()> {
    let query =
        [("container", container), ("tailLines", TAIL_LINES), ("follow", "true"), ("timestamps", "true")];
    let mut log = Box::pin(client.request_stream(pod.request("log", &query)?).await?);

    while let Some(line) = read_line(&mut log, MAX_LINE_BYTES).await? {
        feed.send(&json!({"source": source, "text": String::from_utf8_lossy(&line)})).await;
    }
    Ok(())
}
