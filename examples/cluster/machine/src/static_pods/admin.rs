//! The administrator as a client of this machine's API server, which is a pod that may be replaced at any time.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use http::Request;
use kube::Client;
use kube::client::Body;
use kube_cluster_compose::Failure;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use crate::{Flags, pki};

/// How long a request is repeated.
const TIMEOUT: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(250);

/// A client that presents the administrator's certificate as it is renewed. It does not read the kubeconfig, whose current context is
/// the user's to change.
pub(super) fn client(flags: &Flags) -> Client {
    let (flags, made) = (Arc::new(flags.clone()), Arc::new(Mutex::new(None)));
    let send = move |request: Request<Body>| {
        let (flags, made) = (Arc::clone(&flags), Arc::clone(&made));
        async move { Ok::<_, Failure>(current(&flags, &made).await?.send(request).await?) }
    };
    Client::new(tower::service_fn(send), "default")
}

async fn current(
    flags: &Flags,
    made: &Mutex<Option<(Option<SystemTime>, Client)>>,
) -> Result<Client, Failure> {
    let mut made = made.lock().await;
    let modified = flags.data_dir.join("pki/admin.crt").metadata().and_then(|file| file.modified()).ok();
    if let Some((_, client)) = made.as_ref().filter(|(known, _)| *known == modified) {
        return Ok(client.clone());
    }
    Ok(made.insert((modified, pki::admin_of(flags, &flags.kubeconfigs_server()).await?)).1.clone())
}

/// Repeats a request while the API server or its store is away. Only for requests that may be sent twice, as those of a start may.
pub(crate) fn retrying(client: Client) -> Client {
    let send = move |request: Request<Body>| {
        let (client, (head, body), end) = (client.clone(), request.into_parts(), Instant::now() + TIMEOUT);
        async move {
            let body = body.collect_bytes().await?;
            loop {
                let answer = client.send(Request::from_parts(head.clone(), body.clone().into())).await;
                let is_away = answer
                    .as_ref()
                    .map_or(true, |answer| matches!(answer.status().as_u16(), 429 | 500 | 503 | 504));
                if !is_away || Instant::now() >= end {
                    return answer;
                }
                sleep(PAUSE).await;
            }
        }
    };
    Client::new(tower::service_fn(send), "default")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_outlasts_the_replacement_of_the_server() {
        let mut answers = [None, Some(503), None, Some(409), Some(200)].into_iter();
        let server = tower::service_fn(move |request: Request<Body>| {
            let status = answers.next().flatten();
            async move {
                let answer = http::Response::builder().status(status.ok_or("connection refused")?);
                Ok::<_, Failure>(answer.body(request.into_body())?)
            }
        });
        let request = Request::post("/").body(b"object".to_vec().into()).unwrap();
        let answer = retrying(Client::new(server, "default")).send(request).await.unwrap();
        assert_eq!(answer.status(), 409);
        assert_eq!(answer.into_body().collect_bytes().await.unwrap(), "object");
    }
}
