//! Tests which in-process clients the API server's request limits apply to.

use http::Request;
use kube::Client;
use kube::client::Body;
use kube_api::User;
use kube_cluster::{Cluster, Result};

/// Returns the status codes of 20 lists. A request counts as in flight until its response has been read.
async fn list_without_reading(client: &Client) -> Result<Vec<u16>> {
    let mut unread = Vec::new();
    for _ in 0..20 {
        let request = Request::get("/api/v1/pods").body(Body::from(Vec::new())).unwrap();
        unread.push(client.send(request).await?);
    }
    Ok(unread.iter().map(|response| response.status().as_u16()).collect())
}

#[tokio::test(start_paused = true)]
async fn request_limits_apply_to_client_as_but_not_to_components() -> Result<()> {
    let builder = Cluster::builder().api_config(|config| {
        config.priority_and_fairness = false;
        config.max_requests_inflight = 2;
    });
    let cluster = builder.start().await?;

    // Both clients are the same user, so only the way in decides.
    let component = cluster.assembly().component("kube-scheduler");
    assert_eq!(list_without_reading(&component).await?, [200; 20]);

    let user = cluster.client_as(User::new("system:kube-scheduler", [""; 0]));
    let codes = list_without_reading(&user).await?;
    assert_eq!((codes[0], codes[19]), (200, 429), "{codes:?}");
    Ok(())
}
