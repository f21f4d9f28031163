//! Streams live resource tables. A page's tables share one stream, because browsers open only six connections
//! per host.
//!
//! The API server renders the rows, as it does for kubectl, so they are passed on as JSON whatever their kind.

use std::time::Duration;

use futures::future::select_all;
use kube::Client;
use kube_api_values::json::{items, text};
use serde_json::{Value, json};

use crate::body::Body;
use crate::error::{ConsoleError, Result, invalid};
use crate::feed::{JsonLinesSender, read_line};
use crate::target::{ResourceRef, with_accept};

const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";
const MAX_TABLES: usize = 16;
const MAX_EVENT_BYTES: u64 = 8 << 20;
const WATCH_TIMEOUT_SECONDS: &str = "240";
/// The relist interval for a resource that cannot be watched or whose list was rejected.
const RELIST_INTERVAL: Duration = Duration::from_secs(15);
/// The delay between watches, so that a server that closes them immediately is not overloaded.
const REWATCH_DELAY: Duration = Duration::from_secs(1);

pub(super) fn watch(client: Client, targets: Vec<ResourceRef>) -> Body {
    JsonLinesSender::body(async move |feed| {
        if !(1..=MAX_TABLES).contains(&targets.len()) {
            return Err(invalid(format!("1 to {MAX_TABLES} resources can be watched at once")));
        }

        let mut watchers = Vec::new();
        for (index, target) in targets.iter().enumerate() {
            let watcher = TableWatcher { client: &client, feed: &feed, index, target };
            watchers.push(Box::pin(watcher.run()));
        }

        // The first failure ends the stream for all tables.
        let (result, _index, _others) = select_all(watchers).await;
        result
    })
}

/// Keeps one of the page's tables up to date.
struct TableWatcher<'a> {
    client: &'a Client,
    feed: &'a JsonLinesSender,
    /// The table's position in the request, by which the page assigns the messages.
    index: usize,
    target: &'a ResourceRef,
}

impl TableWatcher<'_> {
    /// Lists and watches in a loop. Returns only when the API server is unavailable.
    async fn run(self) -> Result<()> {
        loop {
            let pause = match self.list_and_watch().await {
                Ok(()) => RELIST_INTERVAL,
                // The resourceVersion or continue token has expired, which a new list resolves.
                Err(ConsoleError::Rejected { code: 410, .. }) => REWATCH_DELAY,
                Err(ConsoleError::Rejected { message, .. }) => {
                    self.send(json!({"refused": message})).await;
                    RELIST_INTERVAL
                }
                Err(error) => return Err(error),
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Returns `Ok` only if the resource can be listed but not watched.
    async fn list_and_watch(&self) -> Result<()> {
        let mut version = self.list().await?;
        loop {
            match self.watch_from(&mut version).await {
                Ok(()) => {}
                Err(ConsoleError::Rejected { code: 403 | 405, .. }) => return Ok(()),
                Err(error) => return Err(error),
            }
            tokio::time::sleep(REWATCH_DELAY).await;
        }
    }

    /// Sends each page of the list, and returns the list's resourceVersion.
    async fn list(&self) -> Result<String> {
        let mut token = String::new();
        loop {
            let (page, next) = self.target.page(self.client, TABLE, &token).await?;
            let is_first_page = token.is_empty();
            let is_last_page = next.is_empty();

            let columns = if is_first_page { Some(items(&page["columnDefinitions"])) } else { None };
            self.send(json!({"columns": columns, "rows": rows(&page), "listed": is_last_page})).await;

            if is_last_page {
                return Ok(text(&page["metadata"]["resourceVersion"]).to_owned());
            }
            token = next;
        }
    }

    /// Sends the changes after `version` until the watch ends, and advances `version` so that the next one resumes.
    async fn watch_from(&self, version: &mut String) -> Result<()> {
        let query = [
            ("watch", "true"),
            ("resourceVersion", version.as_str()),
            ("timeoutSeconds", WATCH_TIMEOUT_SECONDS),
        ];
        let request = with_accept(self.target.request("", &query)?, TABLE);
        let mut events = Box::pin(self.client.request_stream(request).await?);

        while let Some(line) = read_line(&mut events, MAX_EVENT_BYTES).await? {
            let event: Value = serde_json::from_slice(&line).map_err(std::io::Error::other)?;
            if event["type"] == "ERROR" {
                return Err(watch_error(&event["object"]));
            }

            // Each event has a table with one row.
            let table = &event["object"];
            text(&table["rows"][0]["object"]["metadata"]["resourceVersion"]).clone_into(version);
            self.send(json!({"rows": rows(table), "deleted": event["type"] == "DELETED"})).await;
        }
        Ok(())
    }

    async fn send(&self, mut message: Value) {
        message["table"] = self.index.into();
        self.feed.send(&message).await;
    }
}

/// Converts the `Status` of an `ERROR` event. One without a valid code counts as a failure of the server.
fn watch_error(status: &Value) -> ConsoleError {
    let code = status["code"].as_u64().and_then(|code| u16::try_from(code).ok());
    ConsoleError::from_status(code.unwrap_or(500), text(&status["message"]).to_owned())
}

fn rows(table: &Value) -> Vec<Value> {
    items(&table["rows"]).iter().map(page_row).collect()
}

/// Returns a row with minimal metadata, because an annotation may hold a copy of a Secret.
fn page_row(row: &Value) -> Value {
    let metadata = &row["object"]["metadata"];
    json!({
        "namespace": text(&metadata["namespace"]),
        "name": metadata["name"],
        "created": metadata["creationTimestamp"],
        "cells": row["cells"],
    })
}
