//! The flow control filter: max-in-flight limits or APF. In-process components take no seat, and neither do
//! long-running requests, except for the start of a watch.

use kube_api_http::request::Verb;
use kube_api_schema::error::Result;
use tokio::time::Instant;

use super::{ApiServerState, IncomingRequest};
use crate::policy::flow::causes_kubelet_writes;
use crate::server::{InProcessComponent, inflight};

pub(super) async fn step(server: &ApiServerState, incoming: &mut IncomingRequest<'_>) -> Result<()> {
    let IncomingRequest { parts, info, user, record, permits, .. } = incoming;
    let user = user.as_ref().map_err(Clone::clone)?;
    let info = info.as_ref().map_err(Clone::clone)?;
    record.request_info = Some(info.clone());

    let is_component = parts.extensions.get::<InProcessComponent>().is_some();
    match &server.flow {
        Some(flow) if is_component && causes_kubelet_writes(info) => {
            flow.yield_to_kubelets(&info.namespace).await;
        }
        _ if is_component => {}
        None => permits.0 = server.in_flight.admit(user, info)?,
        Some(_) if info.verb != Verb::Watch && inflight::is_long_running(info) => {}
        Some(flow) => {
            record.flow_schema = flow.matching_schema(user, info);
            let Some(schema) = &record.flow_schema else { return Ok(()) };

            let arrived = Instant::now();
            let query = parts.uri.query().unwrap_or_default();
            *permits = flow.acquire(schema, &server.registry, (user, info), query).await?;
            record.queue_wait = arrived.elapsed();
        }
    }
    Ok(())
}
