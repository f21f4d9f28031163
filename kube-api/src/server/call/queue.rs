//! The flow control filter: max-in-flight limits, or API Priority and Fairness (APF).

use http::request::Parts;
use kube_api_http::request::Verb;
use kube_api_schema::error::Result;
use tokio::time::Instant;

use super::{ApiServerState, ConcurrencyPermits, RequestRecord};
use crate::policy::auth::Request;
use crate::policy::flow::{FlowPermit, causes_kubelet_writes};
use crate::server::{InProcessComponent, inflight};

/// Waits until the request may run, and returns its permits. An exempt request has none.
pub(super) async fn step(
    server: &ApiServerState,
    parts: &Parts,
    request: &Request,
    record: &mut RequestRecord,
) -> Result<ConcurrencyPermits> {
    let Request { user, info, .. } = request;

    // In-process components take no seat, so that they keep working under overload.
    if parts.extensions.get::<InProcessComponent>().is_some() {
        if let Some(flow) = &server.flow
            && causes_kubelet_writes(info)
        {
            flow.yield_to_kubelets(&info.namespace).await;
        }
        return Ok(ConcurrencyPermits::default());
    }

    let Some(flow) = &server.flow else {
        let permit = server.in_flight.admit(user, info)?;
        return Ok(ConcurrencyPermits { seats: None, permit });
    };

    // Long-running requests take no seat either, except for the start of a watch.
    if info.verb != Verb::Watch && inflight::is_long_running(info) {
        return Ok(ConcurrencyPermits::default());
    }

    record.flow_schema = flow.matching_schema(user, info);
    let Some(schema) = &record.flow_schema else { return Ok(ConcurrencyPermits::default()) };

    let arrived = Instant::now();
    let query = parts.uri.query().unwrap_or_default();
    let acquired = flow.acquire(schema, &server.registry, user, info, query).await?;
    record.queue_wait = arrived.elapsed();

    Ok(match acquired {
        FlowPermit::Seats(seats) => ConcurrencyPermits { seats: Some(seats), permit: None },
        FlowPermit::SpareLeaseSeat(permit) => ConcurrencyPermits { seats: None, permit: Some(permit) },
    })
}
