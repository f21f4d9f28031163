//! When it is a request's turn. Callers in this process never wait, and neither does what goes on for long, but for a watch that begins.

use kube_api_schema::error::Result;
use kube_api_storage::request::Verb;
use kube_api_storage::user::InProcess;
use tokio::time::Instant;

use super::{Arrival, Inner};
use crate::server::inflight;

pub(super) async fn step(server: &Inner, arrival: &mut Arrival<'_>) -> Result<()> {
    let Arrival { parts, info, user, record, places, .. } = arrival;
    let (user, info) = (user.as_ref().map_err(Clone::clone)?, info.as_ref().map_err(Clone::clone)?);
    record.label = Some(info.clone());
    match &server.flow {
        _ if parts.extensions.get::<InProcess>().is_some() => {}
        None => places.0 = server.in_flight.admit(user, info)?,
        Some(_) if info.verb != Verb::Watch && inflight::lasts(info) => {}
        Some(flow) => {
            record.schema = flow.schema(user, info);
            let Some(schema) = &record.schema else { return Ok(()) };
            let (arrived, query) = (Instant::now(), parts.uri.query().unwrap_or_default());
            places.1 = Some(flow.enter(schema, &server.registry, (user, info), query).await?);
            record.waited = arrived.elapsed();
        }
    }
    Ok(())
}
