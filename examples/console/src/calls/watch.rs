//! Streams live resource tables. A page's tables share one stream, because browsers open only six connections
//! per host.

use std::time::Duration;

use futures::future::select_all;
use kube::Client;
use serde_json::{Value, json};

use crate::body::Body;
use crate::error::{ConsoleError, Result, invalid};
use crate::feed::{JsonLinesSender, read_line};
use crate::target::{ResourceRef, items, text, with_accept};

const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";
const MAX_TABLES: usize = 16;
const MAX_EVENT_BYTES: u64 = 8 << 20;
/// The relist interval for a resource that cannot be watched or whose list was rejected.
const RELIST_INTERVAL: Duration = Duration::from_secs(15);
/// The delay between watches, so that a server that closes them immediately is not overloaded.
const REWATCH_DELAY: Duration = Duration::from_secs(1);

pub(super) fn watch(client: Client, targets: Vec<ResourceRef>) -> Body {
    JsonLinesSender::body(async move |feed| {
        if !(1..=MAX_TABLES).contains(&targets.len()) {
            return Err(invalid(format!("1 to {MAX_TABLES} resources can be watched at once")));
        }
        let tables = targets.iter().enumerate().map(|(index, target)| TableWatcher {
            client: &client,
            feed: &feed,
            index,
            target,
        });
        let tables: Vec<_> = tables.collect();
        select_all(tables.iter().map(|table| Box::pin(table.run())).collect::<Vec<_>>()).await.0
    })
}

struct TableWatcher<'a> {
    client: &'a Client,
    feed: &'a JsonLinesSender,
    index: usize,
    target: &'a ResourceRef,
}

impl TableWatcher<'_> {
    /// Lists and watches in a loop. Returns only when the API server is unavailable.
    async fn run(&self) -> Result<()> {
        loop {
            let pause = match self.list_and_watch().await {
                Err(ConsoleError::Rejected { code: 410, .. }) => REWATCH_DELAY,
                Err(ConsoleError::Rejected { message, .. }) => {
                    self.send(json!({"refused": message})).await;
                    RELIST_INTERVAL
                }
                other => other.map(|()| RELIST_INTERVAL)?,
            };
            tokio::time::sleep(pause).await;
        }
    }

    async fn list_and_watch(&self) -> Result<()> {
        let mut version = self.list().await?;
        loop {
            match self.watch_from(&mut version).await {
                // The resource can be listed but not watched.
                Err(ConsoleError::Rejected { code: 403 | 405, .. }) => return Ok(()),
                followed => followed?,
            }
            tokio::time::sleep(REWATCH_DELAY).await;
        }
    }

    /// Sends each page of the list, and returns the list's resourceVersion.
    async fn list(&self) -> Result<String> {
        let mut token = String::new();
        loop {
            let (page, next) = self.target.page(self.client, TABLE, &token).await?;
            let columns = token.is_empty().then(|| items(&page["columnDefinitions"]));
            self.send(json!({"columns": columns, "rows": rows(&page), "listed": next.is_empty()})).await;
            if next.is_empty() {
                return Ok(text(&page["metadata"]["resourceVersion"]).to_owned());
            }
            token = next;
        }
    }

    async fn watch_from(&self, version: &mut String) -> Result<()> {
        let query = [("watch", "true"), ("resourceVersion", version.as_str()), ("timeoutSeconds", "240")];
        let request = with_accept(self.target.request("", &query)?, TABLE);
        let mut events = Box::pin(self.client.request_stream(request).await?);
        while let Some(event) = read_line(&mut events, MAX_EVENT_BYTES).await? {
            let event: Value = serde_json::from_slice(&event).map_err(std::io::Error::other)?;
            let object = &event["object"];
            if event["type"] == "ERROR" {
                let code = object["code"].as_u64().and_then(|code| code.try_into().ok());
                return Err(ConsoleError::from_status(
                    code.unwrap_or(500),
                    text(&object["message"]).to_owned(),
                ));
            }
            text(&object["rows"][0]["object"]["metadata"]["resourceVersion"]).clone_into(version);
            self.send(json!({"rows": rows(object), "deleted": event["type"] == "DELETED"})).await;
        }
        Ok(())
    }

    async fn send(&self, mut message: Value) {
        message["table"] = self.index.into();
        self.feed.send(&message).await;
    }
}

/// Returns table rows with minimal metadata, because an annotation may hold a copy of a Secret.
fn rows(table: &Value) -> Vec<Value> {
    let row = |row: &Value| {
        let meta = &row["object"]["metadata"];
        json!({"namespace": text(&meta["namespace"]), "name": meta["name"], "created": meta["creationTimestamp"], "cells": row["cells"]})
    };
    items(&table["rows"]).iter().map(row).collect()
}
