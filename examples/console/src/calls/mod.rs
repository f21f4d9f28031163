//! The JSON API that the console's page calls.

mod act;
mod kinds;
mod logs;
mod object;
mod pending;
mod reach;
mod usage;
mod watch;

use kube::Client;
use serde::de::DeserializeOwned;

use crate::console::{Body, full_body};
use crate::error::{ConsoleError, Result, invalid};
pub(crate) use crate::target::JSON;

const NDJSON: &str = "application/x-ndjson";

/// Dispatches an API request by name, and returns the response's media type and body.
pub(crate) async fn call(
    client: Client,
    title: &str,
    name: &str,
    input: &[u8],
) -> Result<(&'static str, Body)> {
    let response = match name {
        "watch" => return Ok((NDJSON, watch::watch(client, parse_input(input)?))),
        "logs" => return Ok((NDJSON, logs::follow(client, parse_input(input)?))),
        "kinds" => kinds::discover(&client, title).await,
        "object" => object::show(&client, parse_input(input)?).await,
        "usage" => usage::node_utilization(&client).await,
        "pending" => pending::explain(&client, parse_input(input)?).await,
        "reach" => reach::decide(&client, parse_input(input)?).await,
        "act" => act::perform(&client, parse_input(input)?).await,
        _ => Err(ConsoleError::NotFound),
    };
    Ok((JSON, full_body(response?.to_string())))
}

fn parse_input<T: DeserializeOwned>(input: &[u8]) -> Result<T> {
    serde_json::from_slice(input).map_err(invalid)
}
