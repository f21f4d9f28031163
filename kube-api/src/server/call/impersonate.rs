//! For whom a request is made.

use kube_api_schema::error::Result;

use super::arrival::take;
use super::{Arrival, Inner};
use crate::policy::auth::impersonate;

pub(super) async fn step(server: &Inner, arrival: &mut Arrival<'_>) -> Result<()> {
    let headers = &mut arrival.parts.headers;
    if headers.keys().any(|name| name.as_str().starts_with("impersonate-")) {
        let user = Box::pin(impersonate(headers, take(&mut arrival.user)?, &*server.authorizer)).await?;
        arrival.record.trail.acts_as(&user);
        arrival.user = Ok(user);
    }
    Ok(())
}
