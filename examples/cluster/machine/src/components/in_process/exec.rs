//! `kubectl exec` for in-process containers. Only this binary's own tools can run, just as control plane
//! images contain no others.

use std::io::ErrorKind;
use std::path::Path;
use std::process::Stdio;

use futures::FutureExt;
use kube_cluster_programs::{binaries, etcd_member, etcdctl, process_state};
use kube_node::seam::{ExecRequest, ExecSession};
use kube_node::{Error, Result};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::pipe::Receiver;
use tokio::process::Command;

use crate::components::store::server;
use crate::host::helper_hook;

type OutputStream = Box<dyn AsyncRead + Send + Unpin>;

/// The only arguments allowed for a component's binary, because the component is already running.
const INFO_FLAGS: [&str; 3] = ["-h", "--help", "--version"];
/// The number of output bytes buffered for a slow client.
const BUFFER_SIZE: usize = 16 << 10;
/// The exit code for a process that a signal has ended: 128 plus the number of `SIGKILL`.
const KILLED_EXIT_CODE: i32 = 137;

/// Returns the environment for exec commands: the store's endpoint and the certificates for it.
pub(super) fn environment(data_dir: &Path) -> Vec<(String, String)> {
    let pki = data_dir.join("pki");
    let etcd_pki = etcd_member::pki_dir(&pki);

    vec![
        ("ETCDCTL_ENDPOINTS".to_owned(), server::URL.to_owned()),
        ("ETCDCTL_CACERT".to_owned(), etcd_pki.join("ca.crt").display().to_string()),
        ("ETCDCTL_CERT".to_owned(), etcd_pki.join("server.crt").display().to_string()),
        ("ETCDCTL_KEY".to_owned(), etcd_pki.join("server.key").display().to_string()),
        (etcdctl::PKI_VARIABLE.to_owned(), pki.display().to_string()),
    ]
}

/// Resolves a command to one of the tools built into this binary.
fn resolve_tool(command: &[String]) -> Result<&str> {
    let Some((program, arguments)) = command.split_first() else { return Err(exec_error("no command")) };

    let name = Path::new(program).file_name().and_then(|name| name.to_str()).unwrap_or_default();
    if !binaries::names().any(|known| known == name) {
        return Err(exec_error(&format!("{program:?}: executable file not found in $PATH")));
    }

    let has_only_info_flags =
        !arguments.is_empty() && arguments.iter().all(|word| INFO_FLAGS.contains(&word.as_str()));
    if name != "etcdctl" && !has_only_info_flags {
        let reason = format!("{program:?} is already running inside `cluster`: only --help is supported");
        return Err(exec_error(&reason));
    }
    Ok(name)
}

/// Returns the error for a command that cannot be started, in the words of runc.
fn exec_error(reason: &str) -> Error {
    Error::Failed(format!("unable to start container process: exec: {reason}"))
}

/// Runs a tool as a child process, which is killed when the exec session is dropped.
pub(super) fn run(request: &ExecRequest, environment: &[(String, String)]) -> Result<ExecSession> {
    let name = resolve_tool(&request.command)?;
    // A program that calls `machine::run` may dispatch on `argv[0]` without the hook.
    if process_state::is_embedded() && !helper_hook::is_installed() {
        return Err(Error::Failed(helper_hook::MISSING.to_owned()));
    }

    spawn(name, request, environment).map_err(Error::io(format!("run {name}")))
}

/// Starts this executable under the tool's `name`.
fn spawn(
    name: &str,
    request: &ExecRequest,
    environment: &[(String, String)],
) -> std::io::Result<ExecSession> {
    let mut command = Command::new("/proc/self/exe");
    command.arg0(name).args(request.command.iter().skip(1)).current_dir("/").kill_on_drop(true);
    command.env_clear().envs(environment.iter().cloned());
    command.stdin(piped_if(request.stdin)).stdout(piped_if(request.stdout)).stderr(piped_if(request.stderr));

    let mut tty_output = None;
    let mut resize = None;
    if request.tty {
        tty_output = Some(merge_output(&mut command)?);

        // Resize events are discarded, since no tool has a full-screen UI.
        let (sender, _) = tokio::sync::mpsc::channel(1);
        resize = Some(sender);
    }

    let mut child = command.spawn()?;
    // Drop the command, because its copies of the pipe ends would keep the pipes open.
    drop(command);

    let stdin = child.stdin.take().map(|stdin| Box::new(stdin) as _);
    let stdout = tty_output.or_else(|| child.stdout.take().map(|stdout| Box::new(stdout) as OutputStream));
    let stderr = child.stderr.take().map(|stderr| Box::new(stderr) as _);

    let exit = async move {
        let status = child.wait().await.map_err(Error::io("wait for a command"))?;
        Ok(status.code().unwrap_or(KILLED_EXIT_CODE))
    };
    Ok(ExecSession { stdin, stdout, stderr, resize, exit: exit.boxed() })
}

fn piped_if(is_requested: bool) -> Stdio {
    if is_requested { Stdio::piped() } else { Stdio::null() }
}

/// Merges a command's stdout and stderr into one stream, as a TTY does.
fn merge_output(command: &mut Command) -> std::io::Result<OutputStream> {
    let (reader, writer) = std::io::pipe()?;
    command.stdout(writer.try_clone()?).stderr(writer);
    Ok(translate_newlines(Receiver::from_owned_fd(reader.into())?))
}

/// Translates `\n` to `\r\n` in a process's output, as a TTY does.
fn translate_newlines(mut from: impl AsyncRead + Send + Unpin + 'static) -> OutputStream {
    let (reader, mut writer) = tokio::io::duplex(BUFFER_SIZE);
    tokio::spawn(async move {
        let mut buffer = vec![0; BUFFER_SIZE];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            let text = with_crlf(buffer.get(..length).unwrap_or_default());
            if let Err(error) = writer.write_all(&text).await
                && error.kind() == ErrorKind::BrokenPipe
            {
                // The client has stopped reading.
                return;
            }
        }
    });

    Box::new(reader)
}

fn with_crlf(bytes: &[u8]) -> Vec<u8> {
    let mut translated = Vec::with_capacity(bytes.len());
    for &byte in bytes {
        if byte == b'\n' {
            translated.push(b'\r');
        }
        translated.push(byte);
    }
    translated
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exec_allows_only_built_in_tools() {
        let resolve = |line: &str| {
            let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            resolve_tool(&words).map(str::to_owned).map_err(|error| error.to_string())
        };
        assert_eq!(resolve("etcdctl endpoint health"), Ok("etcdctl".to_owned()));
        assert_eq!(resolve("/usr/local/bin/etcdctl get x"), Ok("etcdctl".to_owned()));
        assert_eq!(resolve("kube-apiserver -h"), Ok("kube-apiserver".to_owned()));
        for (line, why) in [
            ("sh", "executable file not found in $PATH"),
            ("", "no command"),
            ("kube-apiserver", "is already running"),
            ("kube-scheduler --help --write-config-to=/x", "is already running"),
        ] {
            let error = resolve(line).expect_err(line);
            assert!(error.contains(why), "{line}: {error}");
        }
    }

    #[tokio::test]
    async fn tty_output_translates_newlines_to_crlf() {
        let mut text = String::new();
        translate_newlines(std::io::Cursor::new("a\nb\n\nc")).read_to_string(&mut text).await.expect("text");
        assert_eq!(text, "a\r\nb\r\n\r\nc");
    }
}
