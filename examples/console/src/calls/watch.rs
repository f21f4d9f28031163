//! Tables that stay current. All of a page's are in one stream, since a browser opens only six connections to a host.

use std::time::Duration;

use futures::future::select_all;
use kube::Client;
use serde_json::{Value, json};

use crate::console::Body;
use crate::error::{Error, Result, invalid};
use crate::feed::{Feed, line};
use crate::target::{Target, accepting, items, text};

const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";
const MOST_TABLES: usize = 16;
const LARGEST_EVENT: u64 = 8 << 20;
/// How long a list that cannot be watched, or was refused, stands before it is read again.
const POLL: Duration = Duration::from_secs(15);
/// Between two watches, so that a server which ends them at once is not hammered.
const PAUSE: Duration = Duration::from_secs(1);

pub(super) fn watch(client: Client, targets: Vec<Target>) -> Body {
    Feed::body(async move |feed| {
        if !(1..=MOST_TABLES).contains(&targets.len()) {
            return Err(invalid(format!("1 to {MOST_TABLES} resources can be watched at once")));
        }
        let tables =
            targets.iter().enumerate().map(|(at, target)| Table { client: &client, feed: &feed, at, target });
        let tables: Vec<_> = tables.collect();
        select_all(tables.iter().map(|table| Box::pin(table.keep())).collect::<Vec<_>>()).await.0
    })
}

struct Table<'a> {
    client: &'a Client,
    feed: &'a Feed,
    at: usize,
    target: &'a Target,
}

impl Table<'_> {
    /// Returns only when the API server is unavailable.
    async fn keep(&self) -> Result<()> {
        loop {
            let pause = match self.list_and_watch().await {
                Err(Error::Refused { code: 410, .. }) => PAUSE,
                Err(Error::Refused { message, .. }) => {
                    self.send(json!({"refused": message})).await;
                    POLL
                }
                other => other.map(|()| POLL)?,
            };
            tokio::time::sleep(pause).await;
        }
    }

    async fn list_and_watch(&self) -> Result<()> {
        let mut version = self.list().await?;
        loop {
            match self.follow(&mut version).await {
                // It may be listed, but not watched.
                Err(Error::Refused { code: 403 | 405, .. }) => return Ok(()),
                followed => followed?,
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Sends the pages; the resource version of the list.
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

    async fn follow(&self, version: &mut String) -> Result<()> {
        let query = [("watch", "true"), ("resourceVersion", version.as_str()), ("timeoutSeconds", "240")];
        let request = accepting(self.target.request("", &query)?, TABLE);
        let mut events = Box::pin(self.client.request_stream(request).await?);
        while let Some(event) = line(&mut events, LARGEST_EVENT).await? {
            let event: Value = serde_json::from_slice(&event).map_err(std::io::Error::other)?;
            let object = &event["object"];
            if event["type"] == "ERROR" {
                let code = object["code"].as_u64().and_then(|code| code.try_into().ok());
                return Err(Error::of_status(code.unwrap_or(500), text(&object["message"]).to_owned()));
            }
            text(&object["rows"][0]["object"]["metadata"]["resourceVersion"]).clone_into(version);
            self.send(json!({"rows": rows(object), "deleted": event["type"] == "DELETED"})).await;
        }
        Ok(())
    }

    async fn send(&self, mut message: Value) {
        message["table"] = self.at.into();
        self.feed.send(&message).await;
    }
}

/// Without the rest of the metadata: an annotation may hold a copy of a Secret.
fn rows(table: &Value) -> Vec<Value> {
    let row = |row: &Value| {
        let meta = &row["object"]["metadata"];
        json!({"namespace": text(&meta["namespace"]), "name": meta["name"], "created": meta["creationTimestamp"], "cells": row["cells"]})
    };
    items(&table["rows"]).iter().map(row).collect()
}
