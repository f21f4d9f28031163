//! The flow control filter: max-in-flight limits, or API Priority and Fairness (APF).

use kube_api_http::request::Verb;
use kube_api_schema::error::Result;
use tokio::time::Instant;

use super::{ApiServerState, ConcurrencyPermits, IncomingRequest};
use crate::policy::flow::causes_kubelet_writes;
use crate::server::{InProcessComponent, inflight};

pub(super) async fn step(server: &ApiServerState, incoming: &mut IncomingRequest<'_>) -> Result<()> {
    let IncomingRequest { parts, info, user, record, permits, .. } = incoming;

    // The audit log has the request, so the errors that were held back for it can end the request here.
    let user = user.as_ref().map_err(Clone::clone)?;
    let info = info.as_ref().map_err(Clone::clone)?;
    record.request_info = Some(info.clone());

    // In-process components take no seat, so that they keep working under overload.
    if parts.extensions.get::<InProcessComponent>().is_some() {
        if let Some(flow) = &server.flow
            && causes_kubelet_writes(info)
        {
            flow.yield_to_kubelets(&info.namespace).await;
        }
        return Ok(());
    }

    let Some(flow) = &server.flow else {
        permits.permit = server.in_flight.admit(user, info)?;
        return Ok(());
    };

    // Long-running requests take no seat either, except for the start of a watch.
    if info.verb != Verb::Watch && inflight::is_long_running(info) {
        return Ok(());
    }

    record.flow_schema = flow.matching_schema(user, info);
    let Some(schema) = &record.flow_schema else { return Ok(()) };

    let arrived = Instant::now();
    let query = parts.uri.query().unwrap_or_default();
    let (permit, seats) = flow.acquire(schema, &server.registry, user, info, query).await?;
    *permits = ConcurrencyPermits { seats, permit };
    record.queue_wait = arrived.elapsed();
    Ok(())
}
