//! The JSON API that the console's page calls. Each call's module has the types of its request and its response.

mod act;
mod allowed;
mod edit;
mod health;
pub(crate) mod kinds;
mod logs;
mod object;
mod pending;
mod reach;
mod summary;
mod table;
mod usage;
mod watch;
mod workload_logs;

use kube::Client;
use serde::de::DeserializeOwned;

use crate::body::{Body, full_body, to_json};
use crate::error::{ConsoleError, Result, invalid};
pub(crate) use crate::target::JSON;

const NDJSON: &str = "application/x-ndjson";

/// The console's settings that the page reads.
#[derive(Clone, Copy)]
pub(crate) struct PageSettings<'a> {
    pub(crate) title: &'a str,
    pub(crate) has_editor: bool,
    pub(crate) has_terminal: bool,
}

/// Dispatches an API request by name, and returns the response's media type and body.
pub(crate) async fn call(
    client: &Client,
    settings: PageSettings<'_>,
    name: &str,
    input: &[u8],
) -> Result<(&'static str, Body)> {
    let response = match name {
        "watch" => return Ok((NDJSON, watch::watch(client.clone(), parse_input(input)?))),
        "logs" => return Ok((NDJSON, logs::stream(client.clone(), parse_input(input)?))),
        "workloadLogs" => return Ok((NDJSON, workload_logs::stream(client.clone(), parse_input(input)?))),
        "kinds" => to_json(&kinds::discover(client, settings).await?),
        "allowed" => to_json(&allowed::review(client, parse_input(input)?).await?),
        "object" => to_json(&object::show(client, parse_input(input)?).await?),
        "summary" => to_json(&summary::summary(client, parse_input(input)?).await?),
        "findings" => to_json(&summary::findings(client, parse_input(input)?).await?),
        "usage" => to_json(&usage::samples(client, parse_input(input)?).await?),
        "health" => to_json(&health::machines(client).await?),
        "pending" => to_json(&pending::explain(client, parse_input(input)?).await?),
        "reach" => to_json(&reach::decide(client, parse_input(input)?).await?),
        "act" => to_json(&act::perform(client, parse_input(input)?).await?),
        "edit" if settings.has_editor => to_json(&edit::update(client, parse_input(input)?).await?),
        _ => return Err(ConsoleError::NotFound),
    };
    Ok((JSON, full_body(response)))
}

fn parse_input<T: DeserializeOwned>(input: &[u8]) -> Result<T> {
    serde_json::from_slice(input).map_err(invalid)
}
