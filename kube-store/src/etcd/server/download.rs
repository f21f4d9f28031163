//! The client side of the Snapshot call.

use std::fs::File;
use std::io;
use std::time::Duration;

use tokio::io::{AsyncWriteExt, BufWriter};
use tonic::metadata::AsciiMetadataValue;
use tonic::{Request, Status};

use super::history::OMIT_HISTORY_KEY;
use crate::EtcdConfig;
use crate::etcd::client::MemberRouter;
use crate::etcd::encode::describe_status;
use crate::etcd::r#gen::etcdserverpb::SnapshotRequest;
use crate::etcd::r#gen::etcdserverpb::maintenance_client::MaintenanceClient;

const BUFFER_BYTES: usize = 1 << 20;

/// Like [`save`](super::snapshot::save) without history, but for a running server, which needs no
/// quorum. etcd and earlier releases send their history anyway. The file is neither synced nor verified.
///
/// Requires the `server` and `etcd` features.
///
/// # Errors
/// Fails if the file cannot be written, or if the server fails or sends nothing for `idle_timeout`.
pub async fn download_without_history(
    server: &EtcdConfig,
    file: File,
    idle_timeout: Duration,
) -> io::Result<()> {
    let router = MemberRouter::connect(server).await.map_err(io::Error::other)?;
    let mut client = MaintenanceClient::new(router.channel());
    let mut request = Request::new(SnapshotRequest {});
    request.metadata_mut().insert(OMIT_HISTORY_KEY, AsciiMetadataValue::from_static("true"));
    let mut chunks = with_timeout(idle_timeout, client.snapshot(request)).await?.into_inner();

    let mut out = BufWriter::with_capacity(BUFFER_BYTES, tokio::fs::File::from(file));
    while let Some(chunk) = with_timeout(idle_timeout, chunks.message()).await? {
        out.write_all(&chunk.blob).await?;
    }
    out.flush().await
}

async fn with_timeout<T>(limit: Duration, call: impl Future<Output = Result<T, Status>>) -> io::Result<T> {
    let response = tokio::time::timeout(limit, call).await?;
    response.map_err(|status| io::Error::other(describe_status(&status)))
}
