//! Streams live resource tables. A page's tables share one stream, because browsers open only six connections
//! per host.
//!
//! The API server renders the rows, as it does for kubectl, so their cells are passed on whatever their kind.

use std::time::Duration;

use futures::future::select_all;
use http::StatusCode;
use kube::Client;
use kube::core::WatchEvent;
use serde::Serialize;
use serde_json::Value;

use super::table::{TABLE, Table, TableRow};
use crate::body::Body;
use crate::error::{ConsoleError, Result, invalid};
use crate::feed::{JsonLinesSender, read_line};
use crate::target::{ResourceRef, with_accept};

const MAX_TABLES: usize = 16;
const MAX_EVENT_BYTES: u64 = 8 << 20;
const WATCH_TIMEOUT_SECONDS: &str = "240";
/// The relist interval for a resource that cannot be watched or whose list was rejected.
const RELIST_INTERVAL: Duration = Duration::from_secs(15);
/// The delay between watches, so that a server that closes them immediately is not overloaded.
const REWATCH_DELAY: Duration = Duration::from_secs(1);

/// A line of the stream.
#[derive(Serialize)]
struct TableMessage {
    /// The table's position in the request.
    table: usize,
    #[serde(flatten)]
    update: Update,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Update {
    /// One page of a list.
    Page {
        /// Only the first page has the columns.
        columns: Option<Vec<Value>>,
        rows: Vec<Row>,
        /// Whether this is the last page.
        listed: bool,
    },
    /// One watch event.
    Change { rows: Vec<Row>, deleted: bool },
    /// The API server's reason for rejecting the list or the watch.
    Refused { refused: String },
}

/// A row as the page shows it.
#[derive(Serialize)]
struct Row {
    /// Empty for a cluster-scoped object.
    namespace: String,
    name: Option<String>,
    created: Option<String>,
    cells: Value,
}

impl From<TableRow> for Row {
    fn from(row: TableRow) -> Self {
        let metadata = row.object.unwrap_or_default().metadata;
        Self {
            namespace: metadata.namespace.unwrap_or_default(),
            name: metadata.name,
            created: metadata.creation_timestamp,
            cells: row.cells,
        }
    }
}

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
                Err(ConsoleError::Rejected { code: StatusCode::GONE, .. }) => REWATCH_DELAY,
                Err(ConsoleError::Rejected { message, .. }) => {
                    self.send(Update::Refused { refused: message }).await;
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
                // The user may only list, or the resource has no watch. The caller then polls it.
                Err(ConsoleError::Rejected {
                    code: StatusCode::FORBIDDEN | StatusCode::METHOD_NOT_ALLOWED,
                    ..
                }) => return Ok(()),
                Err(error) => return Err(error),
            }
            tokio::time::sleep(REWATCH_DELAY).await;
        }
    }

    /// Sends each page of the list, and returns the list's resourceVersion.
    async fn list(&self) -> Result<String> {
        let mut token: Option<String> = None;
        loop {
            let page = self.target.page(self.client, TABLE, token.as_deref()).await?;
            let table: Table = serde_json::from_value(page.list).map_err(std::io::Error::other)?;
            let is_first_page = token.is_none();
            let is_last_page = page.next.is_none();

            let columns =
                if is_first_page { Some(table.column_definitions.unwrap_or_default()) } else { None };
            self.send(Update::Page { columns, rows: convert_rows(table.rows), listed: is_last_page }).await;

            if is_last_page {
                return Ok(table.metadata.resource_version.unwrap_or_default());
            }
            token = page.next;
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
            let event: WatchEvent<Table> = serde_json::from_slice(&line).map_err(std::io::Error::other)?;
            let (table, deleted) = match event {
                WatchEvent::Added(table) | WatchEvent::Modified(table) => (table, false),
                WatchEvent::Deleted(table) => (table, true),
                // The request does not ask for bookmarks.
                WatchEvent::Bookmark(_) => continue,
                WatchEvent::Error(status) => {
                    return Err(ConsoleError::from_status(status.code, status.message));
                }
            };

            // Each event has a table with one row.
            table.first_row_version().unwrap_or_default().clone_into(version);
            self.send(Update::Change { rows: convert_rows(table.rows), deleted }).await;
        }
        Ok(())
    }

    async fn send(&self, update: Update) {
        self.feed.send(&TableMessage { table: self.index, update }).await;
    }
}

fn convert_rows(rows: Option<Vec<TableRow>>) -> Vec<Row> {
    rows.unwrap_or_default().into_iter().map(Row::from).collect()
}
