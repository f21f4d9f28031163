//! Runs summaries and diagnoses against the API server.

use futures::{StreamExt, stream};
use kube::Client;
use serde::Deserialize;
use serde_json::Value;

use crate::diagnosis::object::DecodeError;
use crate::diagnosis::{Finding, Object, Observed, TraceOptions, diagnose_listed};
use crate::driver::{CONCURRENCY, evaluate};
use crate::error::{Result, invalid};
use crate::summary::{Summary, summarize};
use crate::target::ResourceRef;

const MAX_TARGETS: usize = 32;

#[derive(Deserialize)]
pub(super) struct SummaryRequest {
    target: ResourceRef,
    #[serde(default)]
    trace: TraceOptions,
}

/// The object of one row of a table.
enum Row {
    Decoded(Object),
    Undecodable(DecodeError),
    /// The object may have been deleted since it was listed, and the user may not be allowed to get it.
    Unreadable,
}

pub(super) async fn summary(client: &Client, request: SummaryRequest) -> Result<Summary> {
    let json: Value = request.target.get(client).await?;
    let object = Object::decode(&json).map_err(invalid)?;
    Ok(evaluate(client, |observed| summarize(&object, &json, &request.trace, observed)).await)
}

/// Returns the finding, if any, for each of a table's rows.
pub(super) async fn findings(client: &Client, targets: Vec<ResourceRef>) -> Result<Vec<Option<Finding>>> {
    if targets.len() > MAX_TARGETS {
        return Err(invalid(format!("at most {MAX_TARGETS} objects can be diagnosed at once")));
    }

    let rows: Vec<Row> =
        stream::iter(targets).map(|target| read_row(client, target)).buffered(CONCURRENCY).collect().await;
    Ok(evaluate(client, |observed| diagnose_rows(&rows, observed)).await)
}

async fn read_row(client: &Client, target: ResourceRef) -> Row {
    let Ok(json) = target.get::<Value>(client).await else { return Row::Unreadable };
    match Object::decode(&json) {
        Ok(object) => Row::Decoded(object),
        Err(error) => Row::Undecodable(error),
    }
}

fn diagnose_rows(rows: &[Row], observed: &Observed) -> Vec<Option<Finding>> {
    rows.iter()
        .map(|row| match row {
            Row::Decoded(object) => diagnose_listed(object, observed),
            Row::Undecodable(error) => Some(Finding::info(error.to_string())),
            Row::Unreadable => None,
        })
        .collect()
}
