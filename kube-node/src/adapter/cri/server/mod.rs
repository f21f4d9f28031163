//! A CRI v1 server.
//!
//! | module | purpose |
//! |---|---|
//! | `grpc` | dispatches RPCs and maps errors to gRPC status codes |
//! | `sandboxes`, `containers`, `sessions`, `stats`, `events`, `images`, `info` | the RPC handlers |
//! | `parse`, `report` | convert CRI messages to and from the `Runtime` trait's types |
//! | `admit` | rejects features that the runtime does not support |
//! | `lookup` | looks up objects by ID or prefix |

mod admit;
mod binary_env;
mod containers;
mod events;
mod grpc;
mod images;
mod info;
mod lookup;
mod parse;
mod report;
mod sandboxes;
mod sessions;
mod stats;

use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::net::{TcpListener, UnixListener};
use tokio_util::sync::CancellationToken;

use crate::{Clock, Error, Result, api::server::StreamingServer, host::locks::KeyedLocks, seam::Runtime};

/// Serves a [`Runtime`] and its images over CRI v1, for `crictl` or any kubelet.
///
/// - Any process that can connect to the socket can run privileged containers, so keep the socket in a
///   directory that only root can access.
/// - A request for a feature that [`Runtime::capabilities`] does not report is rejected with
///   `InvalidArgument`.
/// - An RPC that modifies a sandbox or container runs to completion even if the client cancels it. Image
///   pulls and `ExecSync` can be cancelled.
/// - A sandbox or container ID of 64 hexadecimal digits may be shortened to any unique prefix.
/// - The client owns the pod's cgroup, as a kubelet does, so a sandbox's `resources` are not applied. A `cgroup_parent` that is not
///   named `pod<uid>` gets a child of that name.
/// - `CheckpointContainer`, `ListMetricDescriptors` and `ListPodSandboxMetrics` are `Unimplemented`.
///
/// # Example
/// ```
/// use std::sync::Arc;
/// use kube_node::adapter::cri::{CriRuntime, CriServer};
/// use kube_node::{Clock, runtime::fake::FakeRuntime, seam::Runtime};
/// use tokio::net::{TcpListener, UnixListener};
/// use tokio_util::sync::CancellationToken;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let scratch = tempfile::tempdir()?;
/// # let dir = scratch.path();
/// let runtime = Arc::new(FakeRuntime::new(Clock::system(), Vec::new()));
/// let server = CriServer::new(runtime, Clock::system()).with_pod_cidr_file(dir.join("pod-cidrs"));
/// let socket = UnixListener::bind(dir.join("cri.sock"))?;
/// let streams = TcpListener::bind("127.0.0.1:0").await?;
/// tokio::spawn(server.serve(socket, streams, CancellationToken::new()));
///
/// let client = CriRuntime::connect(dir.join("cri.sock")).await?;
/// assert!(client.info().await?.ready);
/// # Ok(())
/// # }
/// ```
pub struct CriServer {
    runtime: Arc<dyn Runtime>,
    clock: Clock,
    image_dir: PathBuf,
    pod_cidr_file: Option<PathBuf>,
}

impl std::fmt::Debug for CriServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CriServer").field("image_dir", &self.image_dir).finish_non_exhaustive()
    }
}

/// The state shared by all RPC handlers.
struct CriService {
    runtime: Arc<dyn Runtime>,
    clock: Clock,
    image_dir: PathBuf,
    pod_cidr_file: Option<PathBuf>,
    /// Held while the pod CIDRs are updated, so that the runtime and the file end up with the same ones.
    pod_cidr_lock: tokio::sync::Mutex<()>,
    streaming: Arc<StreamingServer>,
    /// Serializes mutating RPCs: those on sandboxes by pod UID, and those on containers by sandbox ID. A runtime
    /// may rely on that, and a client that retries after a timeout sends overlapping requests.
    locks: KeyedLocks<String>,
}

impl CriServer {
    /// Creates a CRI server for `runtime`.
    pub fn new(runtime: Arc<dyn Runtime>, clock: Clock) -> Self {
        Self { runtime, clock, image_dir: PathBuf::from("/"), pod_cidr_file: None }
    }

    /// Sets a directory on the filesystem that holds images and writable layers. The kubelet monitors that
    /// filesystem for disk pressure. Default: `/`.
    #[must_use]
    pub fn with_image_dir(self, image_dir: impl Into<PathBuf>) -> Self {
        Self { image_dir: image_dir.into(), ..self }
    }

    /// Persists the pod CIDRs from `UpdateRuntimeConfig` in this file and passes them to the runtime again at
    /// the next start. The upstream kubelet sends them only once, so a runtime that lost them would have no
    /// pod network after a restart. Default: not persisted.
    #[must_use]
    pub fn with_pod_cidr_file(self, file: impl Into<PathBuf>) -> Self {
        Self { pod_cidr_file: Some(file.into()), ..self }
    }

    /// Serves gRPC on `socket`, and exec, attach and port-forward on `streams`, until `shutdown` is
    /// cancelled. `streams` uses plain HTTP and should be bound to loopback. Each streaming URL is random,
    /// single-use and valid for one minute.
    ///
    /// # Errors
    /// Returns [`Error::Io`] if the local address of `streams` cannot be read.
    pub fn serve(
        self,
        socket: UnixListener,
        streams: TcpListener,
        shutdown: CancellationToken,
    ) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let Self { runtime, clock, image_dir, pod_cidr_file } = self;
            let address = streams.local_addr().map_err(Error::io("get the streaming server's address"))?;
            let streaming = Arc::new(StreamingServer::new(runtime.clone(), address));
            let sessions = streaming.clone().serve(streams);
            let service = Arc::new(CriService {
                runtime,
                clock,
                image_dir,
                pod_cidr_file,
                pod_cidr_lock: tokio::sync::Mutex::default(),
                streaming,
                locks: KeyedLocks::default(),
            });

            if let Err(error) = service.restore_pod_cidrs().await {
                tracing::warn!(%error, "failed to restore the pod CIDRs; waiting for the kubelet to send them");
            }

            let calls =
                crate::host::rpc::serve(socket, move |request| service.clone().handle_request(request));
            shutdown.run_until_cancelled(futures::future::join(calls, sessions)).await;
            Ok(())
        })
    }
}
