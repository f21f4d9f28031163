//! The wire protocol between the kubelet and a shim.
//!
//! Every message is a frame: a one-byte [`FrameKind`], a big-endian `u32` length, and the payload. A
//! connection starts with a `Control` frame holding a JSON [`Request`], and the shim responds with a
//! `Control` frame holding a JSON [`Reply`]. After a streaming request (exec, attach, port-forward,
//! subscribe) the connection carries data frames until it closes; after any other request it can be reused.
//!
//! The reply to [`Request::Connect`], and to an exec with [`StartExec::pass_stdin`], carries a file descriptor
//! (`SCM_RIGHTS`).

use std::path::PathBuf;

use jiff::Timestamp;
use kube_node_host::oci::Resources;
use kube_node_seam::IdRange;
use serde::{Deserialize, Serialize};

/// The maximum frame payload size, in bytes. A larger frame closes the connection.
pub(crate) const MAX_FRAME_BYTES: usize = 4 << 20;
/// The length of a frame header, in bytes.
pub(crate) const HEADER_LEN: usize = 5;
/// The start of the failure with which a shim of any version replies to a request that it does not know.
pub(crate) const MALFORMED_REQUEST: &str = "malformed request";

/// The type of a frame's payload. The discriminant is its code on the wire, which running shims rely on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum FrameKind {
    Control = 0,
    Stdin = 1,
    StdinEof = 2,
    Stdout = 3,
    Stderr = 4,
    Resize = 5,
    Exit = 6,
    Event = 7,
    Data = 8,
    DataEof = 9,
}

impl FrameKind {
    const ALL: [FrameKind; 10] = [
        FrameKind::Control,
        FrameKind::Stdin,
        FrameKind::StdinEof,
        FrameKind::Stdout,
        FrameKind::Stderr,
        FrameKind::Resize,
        FrameKind::Exit,
        FrameKind::Event,
        FrameKind::Data,
        FrameKind::DataEof,
    ];

    fn code(self) -> u8 {
        self as u8
    }

    fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.code() == code)
    }
}

/// A frame on a streaming connection between the kubelet and a shim.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Frame {
    /// Data for the process's stdin.
    Stdin(Vec<u8>),
    /// The end of the process's stdin.
    StdinEof,
    /// Data from the process's stdout, or from its TTY if it has one.
    Stdout(Vec<u8>),
    /// Data from the process's stderr.
    Stderr(Vec<u8>),
    /// A new terminal size, as columns and rows.
    Resize(u16, u16),
    /// The process's exit status, which is the last frame of an exec.
    Exit(Exit),
    /// A container event, sent only to subscribers.
    Event(Event),
    /// Port-forward data, in either direction.
    Data(Vec<u8>),
    /// The end of one direction of a port-forward connection.
    DataEof,
}

impl Frame {
    pub(crate) fn encode(&self) -> Vec<u8> {
        match self {
            Frame::Stdin(data) => encode(FrameKind::Stdin, data),
            Frame::StdinEof => encode(FrameKind::StdinEof, &[]),
            Frame::Stdout(data) => encode(FrameKind::Stdout, data),
            Frame::Stderr(data) => encode(FrameKind::Stderr, data),
            Frame::Resize(columns, rows) => {
                encode(FrameKind::Resize, &[columns.to_be_bytes(), rows.to_be_bytes()].concat())
            }
            Frame::Exit(exit) => encode(FrameKind::Exit, &serde_json::to_vec(exit).unwrap_or_default()),
            Frame::Event(event) => encode(FrameKind::Event, &serde_json::to_vec(event).unwrap_or_default()),
            Frame::Data(data) => encode(FrameKind::Data, data),
            Frame::DataEof => encode(FrameKind::DataEof, &[]),
        }
    }

    /// Decodes a frame. Returns `None` for a control frame or a malformed payload.
    pub(crate) fn decode(kind: FrameKind, payload: Vec<u8>) -> Option<Self> {
        Some(match kind {
            FrameKind::Control => return None,
            FrameKind::Stdin => Frame::Stdin(payload),
            FrameKind::StdinEof => Frame::StdinEof,
            FrameKind::Stdout => Frame::Stdout(payload),
            FrameKind::Stderr => Frame::Stderr(payload),
            FrameKind::Resize => {
                let [a, b, c, d] = payload.try_into().ok()?;
                Frame::Resize(u16::from_be_bytes([a, b]), u16::from_be_bytes([c, d]))
            }
            FrameKind::Exit => Frame::Exit(serde_json::from_slice(&payload).ok()?),
            FrameKind::Event => Frame::Event(serde_json::from_slice(&payload).ok()?),
            FrameKind::Data => Frame::Data(payload),
            FrameKind::DataEof => Frame::DataEof,
        })
    }
}

/// Encodes a frame's header and payload.
pub(crate) fn encode(kind: FrameKind, payload: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(HEADER_LEN + payload.len());
    out.push(kind.code());
    out.extend_from_slice(&u32::try_from(payload.len()).unwrap_or(u32::MAX).to_be_bytes());
    out.extend_from_slice(payload);
    out
}

/// Parses a frame header into its kind and payload length, or returns `None` if it is invalid.
pub(crate) fn parse_header(header: [u8; HEADER_LEN]) -> Option<(FrameKind, usize)> {
    let [code, length_bytes @ ..] = header;
    let kind = FrameKind::from_code(code)?;
    let length = usize::try_from(u32::from_be_bytes(length_bytes)).ok()?;
    if length > MAX_FRAME_BYTES {
        return None;
    }
    Some((kind, length))
}

/// A shim's configuration, read as JSON from the file named by its last argument.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ShimConfig {
    /// The sandbox ID.
    pub id: String,
    /// An existing directory for the socket (`shim.sock`) and the state file (`state.json`).
    pub dir: PathBuf,
    /// The path at which to bind-mount the pod's network namespace, or `None` for host networking.
    pub netns: Option<PathBuf>,
    /// Whether the pod shares the host's IPC namespace.
    pub host_ipc: bool,
    /// The pod's hostname, or `None` to share the host's UTS namespace.
    pub hostname: Option<String>,
    /// Whether the pod's containers share a PID namespace, which the shim keeps alive.
    pub shared_pid: bool,
    /// The sysctls to set in the pod's namespaces, by dotted name.
    pub sysctls: Vec<(String, String)>,
    /// The shim's own cgroup, relative to each hierarchy's root.
    pub cgroup: String,
    /// The directory of image layers, which an [`Overlay`]'s layer names are relative to.
    pub layers: PathBuf,
    /// The maximum length of a container log line, in bytes. Longer lines are split.
    pub log_line_bytes: usize,
    /// The ID range of the pod's user namespace, which owns its other namespaces, or `None` to use the host's.
    #[serde(default)]
    pub users: Option<IdRange>,
}

impl ShimConfig {
    /// Creates a configuration with a private IPC namespace. The network and UTS namespaces are the host's
    /// until `netns` and `hostname` are set.
    #[must_use]
    pub fn new(id: &str, dir: PathBuf, layers: PathBuf, cgroup: String) -> Self {
        Self {
            id: id.to_owned(),
            dir,
            netns: None,
            host_ipc: false,
            hostname: None,
            shared_pid: false,
            sysctls: Vec::new(),
            cgroup,
            layers,
            log_line_bytes: 16 << 10,
            users: None,
        }
    }
}

/// A request from the kubelet to a shim.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Request {
    /// Requests the pod's status, returned as [`Reply::Report`].
    Report,
    /// Creates and starts a container from its OCI bundle.
    Start(StartContainer),
    /// Sends a signal to a container's init process.
    Kill {
        /// The container ID.
        id: String,
        /// The signal number.
        signal: i32,
    },
    /// Deletes an exited container's cgroup and state.
    Delete {
        /// The container ID.
        id: String,
    },
    /// Reopens a container's log file after rotation.
    ReopenLog {
        /// The container ID.
        id: String,
    },
    /// Executes a process in a container. The connection then carries its stdio streams.
    Exec(StartExec),
    /// Attaches to a container's stdio streams.
    Attach {
        /// The container ID.
        id: String,
        /// The stdio streams to attach to.
        streams: Streams,
    },
    /// Connects to a port on the pod's loopback. The connection then carries the forwarded data. Only shims
    /// before 0.1.3, which lack [`Connect`](Self::Connect), serve it.
    Forward {
        /// The TCP port in the pod.
        port: u16,
    },
    /// Updates a container's resource limits.
    Update {
        /// The container ID.
        id: String,
        /// The new resource limits. Unset fields are left unchanged.
        resources: Resources,
    },
    /// Turns the connection into a stream of [`Event`]s.
    Subscribe,
    /// Kills all of the pod's processes and exits the shim.
    Shutdown,
    /// Connects to a port on the pod's loopback, and passes the socket with the reply. Older shims know only
    /// [`Forward`](Self::Forward).
    #[non_exhaustive]
    Connect {
        /// The TCP port in the pod.
        port: u16,
    },
}

/// A shim's reply to a request.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Reply {
    /// The request succeeded.
    Done,
    /// The status of the pod's containers.
    Report(ShimStatus),
    /// The container with this ID does not exist.
    NotFound(String),
    /// The request failed with this error message.
    Failed(String),
}

/// A shim's complete status, which is also the content of its state file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ShimStatus {
    /// The shim's PID.
    pub pid: i32,
    /// The pod's containers, in start order.
    pub containers: Vec<ShimContainerStatus>,
}

/// The status of one container in a [`ShimStatus`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ShimContainerStatus {
    /// The container ID.
    pub id: String,
    /// The host PID of the container's init process.
    pub pid: i32,
    /// The time the container started.
    pub started_at: Timestamp,
    /// The container's exit status, once it has exited.
    pub exit: Option<Exit>,
}

/// The exit status of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Exit {
    /// The exit code, or 128 plus the signal number if the process was killed by a signal.
    pub code: i32,
    /// The signal that terminated the process, if any.
    pub signal: Option<i32>,
    /// Whether the kernel OOM-killed any process in the container.
    pub oom: bool,
    /// The time the process exited.
    pub at: Timestamp,
}

/// A container event that a shim sends to its subscribers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Event {
    /// A container started.
    Started {
        /// The container ID.
        id: String,
    },
    /// A container exited, and its log has been fully written.
    Exited {
        /// The container ID.
        id: String,
        /// The container's exit status.
        exit: Exit,
    },
}

/// The stdio streams that an exec or attach connection uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Streams {
    /// Whether stdin is connected.
    pub stdin: bool,
    /// Whether stdout is connected.
    pub stdout: bool,
    /// Whether stderr is connected.
    pub stderr: bool,
}

impl Streams {
    /// Creates a selection of stdio streams.
    #[must_use]
    pub const fn new(stdin: bool, stdout: bool, stderr: bool) -> Self {
        Self { stdin, stdout, stderr }
    }
}

/// The overlayfs directories of a container's rootfs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Overlay {
    /// The layer directories relative to [`ShimConfig::layers`], topmost first.
    pub lower: Vec<String>,
    /// The container's writable layer.
    pub upper: PathBuf,
    /// The overlayfs work directory, next to `upper`.
    pub work: PathBuf,
}

impl Overlay {
    /// Creates an overlay from its lower, upper and work directories.
    #[must_use]
    pub const fn new(lower: Vec<String>, upper: PathBuf, work: PathBuf) -> Self {
        Self { lower, upper, work }
    }
}

/// The parameters for starting a container.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StartContainer {
    /// The container ID.
    pub id: String,
    /// The OCI bundle directory, with an [`oci::Spec`](super::oci::Spec) in `config.json` and an empty `rootfs/`.
    pub bundle: PathBuf,
    /// The overlay to mount at `rootfs/`.
    pub overlay: Overlay,
    /// The container's log file, or `None` to disable logging.
    pub log: Option<PathBuf>,
    /// Whether the container has a TTY. Must match its OCI spec.
    pub tty: bool,
    /// Whether stdin stays open for attach clients. Otherwise it is empty.
    pub stdin: bool,
    /// Whether stdin is closed when the first attach client disconnects.
    pub stdin_once: bool,
    /// The container's cgroup, relative to each hierarchy's root.
    pub cgroup: String,
}

impl StartContainer {
    /// Creates a request for a container without a TTY, stdin or log file.
    #[must_use]
    pub fn new(id: &str, bundle: PathBuf, overlay: Overlay, cgroup: String) -> Self {
        Self {
            id: id.to_owned(),
            bundle,
            overlay,
            log: None,
            tty: false,
            stdin: false,
            stdin_once: false,
            cgroup,
        }
    }
}

/// The parameters for executing a process in a running container.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StartExec {
    /// The container ID.
    pub id: String,
    /// The command and its arguments.
    pub args: Vec<String>,
    /// Whether to allocate a TTY.
    pub tty: bool,
    /// The stdio streams to connect.
    pub streams: Streams,
    /// Whether the shim passes the stdin pipe with its reply instead of relaying [`Frame::Stdin`]. It is ignored
    /// with a TTY, and by older shims.
    #[serde(default)]
    pub pass_stdin: bool,
    /// The current path of the container's bundle, which changes if the data directory is moved. Without it, and in
    /// older shims, the path is the one with which the container started.
    #[serde(default)]
    pub bundle: Option<PathBuf>,
}

impl StartExec {
    /// Creates a request to run `args` in the container `id`.
    #[must_use]
    pub fn new(id: &str, args: Vec<String>, tty: bool, streams: Streams) -> Self {
        Self { id: id.to_owned(), args, tty, streams, pass_stdin: false, bundle: None }
    }
}
