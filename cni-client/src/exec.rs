//! Executes one plugin: its parameters are environment variables, its configuration is on stdin, and its result
//! or error is on stdout.

use std::mem::DropGuard;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};
use serde::Deserialize;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};

use crate::{Attachment, Config, Error, Result};

/// The maximum number of bytes read from a plugin's stdout or stderr.
const MAX_OUTPUT_BYTES: u64 = 1 << 20;
/// The maximum number of characters of that output that an error quotes.
const MAX_EXCERPT_CHARS: usize = 500;

/// An operation of the CNI specification.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CniCommand {
    Add,
    Del,
    Check,
    Status,
    Gc,
    Version,
}

impl CniCommand {
    /// Returns the value of `CNI_COMMAND`.
    fn as_str(self) -> &'static str {
        match self {
            Self::Add => "ADD",
            Self::Del => "DEL",
            Self::Check => "CHECK",
            Self::Status => "STATUS",
            Self::Gc => "GC",
            Self::Version => "VERSION",
        }
    }

    /// Returns whether a plugin prints a result when this operation succeeds.
    fn has_result(self) -> bool {
        matches!(self, Self::Add | Self::Version)
    }
}

/// One invocation of a CNI plugin binary.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PluginInvocation<'a> {
    pub(crate) config: &'a Config,
    pub(crate) plugin: &'a str,
    pub(crate) command: CniCommand,
    pub(crate) attachment: Option<&'a Attachment>,
}

impl PluginInvocation<'_> {
    /// Runs the plugin with `request` on stdin, and returns its JSON output, or `Null` if it printed none.
    ///
    /// The plugin and its children are killed on timeout or when the future is dropped.
    pub(crate) async fn exec(self, request: &Value) -> Result<Value> {
        let binary = find_plugin(&self.config.plugin_dirs, self.plugin)?;
        let child = self.spawn(&binary).map_err(Error::io(format!("starting {}", binary.display())))?;

        let timeout = self.config.plugin_timeout;
        let Ok(output) = tokio::time::timeout(timeout, communicate(child, request.to_string())).await else {
            return Err(Error::Deadline {
                plugin: self.plugin.into(),
                command: self.command.as_str(),
                after: timeout,
            });
        };

        let output = output.map_err(Error::io(format!("running {}", binary.display())))?;
        self.parse_output(&output)
    }

    fn spawn(self, binary: &Path) -> std::io::Result<Child> {
        let search = std::env::join_paths(&self.config.plugin_dirs).unwrap_or_default();
        let mut command = Command::new(binary);
        command.env("CNI_COMMAND", self.command.as_str()).env("CNI_PATH", search);
        if let Some(attachment) = self.attachment {
            command
                .env("CNI_CONTAINERID", &attachment.container_id)
                .env("CNI_NETNS", &attachment.netns)
                .env("CNI_IFNAME", &attachment.ifname)
                .env("CNI_ARGS", attachment.cni_args());
        }

        // The plugin leads a new process group, through which its children can be killed too.
        command.process_group(0);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn()
    }

    fn parse_output(self, output: &Output) -> Result<Value> {
        if !output.status.success() {
            return Err(self.parse_error(output));
        }
        // Only `ADD` and `VERSION` return a result. Ignore the output of other commands, so that stray output
        // cannot keep an address from being released.
        if !self.command.has_result() || output.stdout.iter().all(u8::is_ascii_whitespace) {
            return Ok(Value::Null);
        }
        serde_json::from_slice(&output.stdout)
            .map_err(|e| self.invalid_output(format!("output is not JSON: {e}: {}", excerpt(&output.stdout))))
    }

    fn parse_error(self, output: &Output) -> Error {
        #[derive(Deserialize)]
        struct PluginErrorResult {
            code: u32,
            #[serde(default)]
            msg: String,
            #[serde(default)]
            details: String,
        }
        let Ok(error_result) = serde_json::from_slice::<PluginErrorResult>(&output.stdout) else {
            let printed = if output.stderr.is_empty() { &output.stdout } else { &output.stderr };
            return self.invalid_output(format!("{}: {}", output.status, excerpt(printed)));
        };
        let separator = if error_result.details.is_empty() { "" } else { "; " };
        let message = format!("{}{separator}{}", error_result.msg, error_result.details);
        Error::Plugin {
            plugin: self.plugin.into(),
            command: self.command.as_str(),
            code: error_result.code,
            message,
        }
    }

    pub(crate) fn invalid_output(self, message: String) -> Error {
        Error::PluginBroken { plugin: self.plugin.into(), command: self.command.as_str(), message }
    }
}

/// Writes stdin while reading stdout and stderr, so that a full pipe cannot cause a deadlock.
async fn communicate(mut child: Child, request: String) -> std::io::Result<Output> {
    // The whole process group is killed, since a delegated IPAM plugin could otherwise allocate after the rollback.
    let leader = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
    let kill_group = DropGuard::new(leader, |leader| {
        if let Some(leader) = leader {
            // The group may have exited already.
            let _ = kill_process_group(leader, Signal::KILL);
        }
    });

    let stdin = child.stdin.take();
    let stdout = child.stdout.take();
    let stderr = child.stderr.take();
    let feed = async {
        if let Some(mut stdin) = stdin {
            // A plugin may exit without reading its configuration; its output then explains why.
            let _ = stdin.write_all(request.as_bytes()).await;
        }
    };
    let ((), stdout, stderr) = tokio::join!(feed, read_bounded(stdout), read_bounded(stderr));
    let status = child.wait().await?;
    // Do not kill the process group after a normal exit: the plugin may have started a daemon.
    DropGuard::dismiss(kill_group);
    Ok(Output { status, stdout: stdout?, stderr: stderr? })
}

async fn read_bounded(stream: Option<impl AsyncRead + Unpin>) -> std::io::Result<Vec<u8>> {
    let mut output = Vec::new();
    if let Some(stream) = stream {
        stream.take(MAX_OUTPUT_BYTES).read_to_end(&mut output).await?;
    }
    Ok(output)
}

pub(crate) fn find_plugin(dirs: &[PathBuf], plugin: &str) -> Result<PathBuf> {
    let found = dirs.iter().map(|dir| dir.join(plugin)).find(|path| path.is_file());
    found.ok_or_else(|| Error::PluginMissing { plugin: plugin.into(), dirs: dirs.to_vec() })
}

/// Returns the start of a plugin's output, for an error message.
fn excerpt(output: &[u8]) -> String {
    String::from_utf8_lossy(output).trim().chars().take(MAX_EXCERPT_CHARS).collect()
}
