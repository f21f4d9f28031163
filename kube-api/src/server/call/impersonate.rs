//! For whom a request is made.

use kube_api_schema::Level;
use kube_api_schema::error::Result;

use super::arrival::take;
use super::{Arrival, Inner};
use crate::policy::auth::{Attributes, Question, impersonate};

pub(super) async fn step(server: &Inner, arrival: &mut Arrival<'_>) -> Result<()> {
    let headers = &mut arrival.parts.headers;
    if headers.keys().any(|name| name.as_str().starts_with("impersonate-")) {
        let caller = take(&mut arrival.user)?;
        let info = arrival.info.as_ref().ok().filter(|_| server.registry.level() >= Level::V1_36);
        let request = info.map(|info| Question {
            fields: arrival.fields.clone(),
            ..Question::new(Attributes { user: caller.clone(), info: info.clone() })
        });
        let (user, constraint) = Box::pin(impersonate(headers, caller, request, &*server.authorizer)).await?;
        arrival.record.trail.acts_as(&user, constraint);
        arrival.user = Ok(user);
    }
    Ok(())
}
