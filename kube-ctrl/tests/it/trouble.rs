//! Controllers that end before or after any of their writes, that learn late and confusedly of what happens, or that cannot remember it.

use super::cluster::{Cluster, Server};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use http::{Method, Request, Response};
use http_body::Frame;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, StreamBody};
use kube::client::Body;
use kube_ctrl::Clock;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How many storms a scenario goes through; half of them over the real server, which takes longer.
const STORMS: u64 = 6;

/// What happens to the controllers.
#[derive(Clone, Copy, Debug)]
enum Trouble {
    /// They end at one of their writes, before or after the server gets it, and others take their place.
    End { write: usize, after: bool },
    /// One of their writes does not reach the server, and they go on with all that they remember.
    Loss { write: usize },
    /// What they watch reaches them late, more than once, or not until they ask again, as chance has it.
    Storm { seed: u64 },
    /// Their queues have room for one key each.
    Narrow,
}

/// Drives a cluster until nothing more is to come, and says what is there then.
pub(crate) type Scenario = fn(Arc<Cluster>) -> BoxFuture<'static, String>;

type Failure = Box<dyn std::error::Error + Send + Sync>;
type Answer = Response<UnsyncBoxBody<Bytes, Failure>>;

fn calm(response: Response<Body>) -> Answer {
    response.map(|body| body.map_err(Into::into).boxed_unsync())
}

/// The same answer, where everything may take up to three seconds and come again, and any of it may be the last.
fn stormy(response: Response<Body>, seed: u64) -> Answer {
    response.map(|body| {
        let begin = (body.into_data_stream(), fastrand::Rng::with_seed(seed), None);
        let parts =
            stream::unfold(begin, |(mut parts, mut chance, again): (_, _, Option<Bytes>)| async move {
                if chance.u8(..20) == 0 {
                    return None;
                }
                let part = match again {
                    Some(again) => again,
                    None => parts.next().await?.ok()?,
                };
                tokio::time::sleep(Duration::from_millis(chance.u64(..3000))).await;
                let again = chance.bool().then(|| part.clone());
                Some((Ok::<_, Failure>(Frame::data(part)), (parts, chance, again)))
            });
        StreamBody::new(parts).boxed_unsync()
    })
}

/// Whether a request changes anything but events.
fn is_write(request: &Request<Body>) -> bool {
    request.method() != Method::GET && !request.uri().path().contains("/events")
}

/// What controllers that are in trouble speak through.
#[derive(Clone)]
struct Line {
    client: kube::Client,
    trouble: Option<Trouble>,
    requests: Arc<AtomicUsize>,
    writes: Arc<AtomicUsize>,
    end: CancellationToken,
}

impl Line {
    async fn send(self, request: Request<Body>) -> kube::Result<Answer> {
        let count = self.requests.fetch_add(1, Ordering::Relaxed);
        let at = is_write(&request).then(|| self.writes.fetch_add(1, Ordering::Relaxed));
        if self.end.is_cancelled() {
            return Err(kube::Error::Service("the process has ended".into()));
        }
        match self.trouble {
            Some(Trouble::End { write, after }) if at == Some(write) => {
                if after {
                    let _ = self.client.send(request).await;
                }
                self.end.cancel();
                std::future::pending().await
            }
            Some(Trouble::Loss { write }) if at == Some(write) => {
                Err(kube::Error::Service("no connection".into()))
            }
            Some(Trouble::Storm { seed })
                if request.uri().query().is_some_and(|query| query.contains("watch=")) =>
            {
                Ok(stormy(self.client.send(request).await?, seed * 1000 + count as u64))
            }
            _ => self.client.send(request).await.map(calm),
        }
    }
}

/// Runs a scenario whose controllers are in trouble; what is there in the end, and the number of their writes.
async fn run(
    server: Server,
    controllers: &'static [&'static str],
    scenario: Scenario,
    trouble: Option<Trouble>,
) -> (String, usize) {
    let clock = Clock::anchored("2026-01-01T00:00:00Z".parse().unwrap());
    let client = server.admin(clock).await;
    let (writes, end) = (Arc::new(AtomicUsize::new(0)), CancellationToken::new());
    let mut cluster = Cluster::idle(client.clone(), clock);
    if matches!(trouble, Some(Trouble::Narrow)) {
        cluster.queue_capacity = 1;
    }
    let cluster = Arc::new(cluster);
    let line = Line {
        client: client.clone(),
        trouble,
        requests: Arc::default(),
        writes: writes.clone(),
        end: end.clone(),
    };
    let first = kube::Client::new(tower::service_fn(move |request| line.clone().send(request)), "default");
    cluster.furnish(&[]).await;
    let (successor, last) = (cluster.clone(), CancellationToken::new());
    let stop = last.clone().drop_guard();
    tokio::spawn(async move {
        successor.run_controllers(first, controllers, end.clone()).await;
        if last.run_until_cancelled(end.cancelled()).await.is_some() {
            successor.run_controllers(client, controllers, last).await;
        } else {
            end.cancel();
        }
    });
    cluster.run_pods();
    let told = tokio::spawn(scenario(cluster.clone())).await;
    drop(stop);
    (told.unwrap_or_else(|_| panic!("it never settled: {trouble:?}")), writes.load(Ordering::Relaxed))
}

/// Ends the controllers before and after each write of a scenario, loses each, lets them see the cluster through a few storms, and makes their queues
/// narrow; it must make no difference.
#[expect(clippy::print_stdout, reason = "how much was tried is worth knowing")]
pub(crate) async fn survive(server: Server, controllers: &'static [&'static str], scenario: Scenario) {
    let (expected, writes) = run(server, controllers, scenario, None).await;
    assert!(writes > 0, "nothing was written");
    let storms = if matches!(server, Server::Fake) { STORMS } else { STORMS / 2 };
    let ends = (0..writes).flat_map(|write| [false, true].map(|after| Trouble::End { write, after }));
    let others = (1..=storms).map(|seed| Trouble::Storm { seed }).chain([Trouble::Narrow]);
    for trouble in ends.chain((0..writes).map(|write| Trouble::Loss { write })).chain(others) {
        let (told, _) = run(server, controllers, scenario, Some(trouble)).await;
        assert_eq!(told, expected, "{trouble:?}, {writes} writes");
    }
    println!("{}: {} ends, {writes} losses, {storms} storms", controllers.join(", "), 2 * writes);
}

/// Lets what is still under way come to an end.
pub(crate) async fn rest() {
    tokio::time::sleep(Duration::from_secs(12)).await;
}
