//! What the page can ask.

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

use crate::console::{Body, whole};
use crate::error::{Error, Result, invalid};
pub(crate) use crate::target::JSON;

const LINES: &str = "application/x-ndjson";

/// The media type and the body of the answer.
pub(crate) async fn call(
    client: Client,
    title: &str,
    name: &str,
    input: &[u8],
) -> Result<(&'static str, Body)> {
    let answer = match name {
        "watch" => return Ok((LINES, watch::watch(client, read(input)?))),
        "logs" => return Ok((LINES, logs::follow(client, read(input)?))),
        "kinds" => kinds::discover(&client, title).await,
        "object" => object::show(&client, read(input)?).await,
        "usage" => usage::of_nodes(&client).await,
        "pending" => pending::explain(&client, read(input)?).await,
        "reach" => reach::decide(&client, read(input)?).await,
        "act" => act::perform(&client, read(input)?).await,
        _ => Err(Error::NotFound),
    };
    Ok((JSON, whole(answer?.to_string())))
}

fn read<T: DeserializeOwned>(input: &[u8]) -> Result<T> {
    serde_json::from_slice(input).map_err(invalid)
}
