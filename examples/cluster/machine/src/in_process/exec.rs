//! Commands in a container that is this process: this program's own tools, as images of a control plane have no others.

use std::io::ErrorKind;
use std::path::Path;
use std::process::Stdio;

use futures::FutureExt;
use kube_cluster_programs::{binaries, etcd_member, etcdctl};
use kube_node::seam::{ExecRequest, ExecSession, OutputStream};
use kube_node::{Error, Result};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::pipe::Receiver;
use tokio::process::Command;

use super::store;
use crate::MachineConfig;

/// What is asked of a role's program, since it runs already.
const QUESTIONS: [&str; 3] = ["-h", "--help", "--version"];
/// Bytes that wait for a slow client.
const BUFFER: usize = 16 << 10;

/// What commands find in their environment: where the store answers, and with which certificates.
pub(super) fn environment(machine: &MachineConfig) -> Vec<(String, String)> {
    let pki = machine.data_dir.join("pki");
    let file = |name: &str| etcd_member::pki_dir(&pki).join(name).display().to_string();
    [
        ("ETCDCTL_ENDPOINTS", store::URL.to_owned()),
        ("ETCDCTL_CACERT", file("ca.crt")),
        ("ETCDCTL_CERT", file("server.crt")),
        ("ETCDCTL_KEY", file("server.key")),
        (etcdctl::PKI_VARIABLE, pki.display().to_string()),
    ]
    .map(|(name, value)| (name.to_owned(), value))
    .into()
}

/// Which of this program's tools a command is.
fn tool(command: &[String]) -> Result<&str> {
    let failed = |why: String| Err(Error::Failed(format!("unable to start container process: exec: {why}")));
    let Some((program, arguments)) = command.split_first() else { return failed("no command".to_owned()) };
    let name = Path::new(program).file_name().and_then(|name| name.to_str()).unwrap_or_default();
    if !binaries::names().any(|known| known == name) {
        return failed(format!("{program:?}: executable file not found in $PATH"));
    }
    let only_asks = !arguments.is_empty() && arguments.iter().all(|word| QUESTIONS.contains(&word.as_str()));
    if name != "etcdctl" && !only_asks {
        return failed(format!("{program:?} is already running inside `cluster`: only --help is supported"));
    }
    Ok(name)
}

/// Runs a tool as a child of this process, which is killed with its session.
pub(super) fn run(request: &ExecRequest, environment: &[(String, String)]) -> Result<ExecSession> {
    let name = tool(&request.command)?;
    let failed = || Error::io(format!("run {name}"));
    let wanted = |wanted: bool| if wanted { Stdio::piped() } else { Stdio::null() };
    let mut command = Command::new("/proc/self/exe");
    command.arg0(name).args(request.command.iter().skip(1)).current_dir("/").kill_on_drop(true);
    command.env_clear().envs(environment.iter().cloned());
    command.stdin(wanted(request.stdin)).stdout(wanted(request.stdout)).stderr(wanted(request.stderr));
    let shown = if request.tty { Some(both(&mut command).map_err(failed())?) } else { None };
    let mut child = command.spawn().map_err(failed())?;
    // What it held of the pipes would keep them open.
    drop(command);
    let stdin = child.stdin.take().map(|stdin| Box::new(stdin) as _);
    let stdout = shown.or_else(|| Some(Box::new(child.stdout.take()?) as _));
    let stderr = child.stderr.take().map(|stderr| Box::new(stderr) as _);
    let exit = async move {
        let status = child.wait().await.map_err(Error::io("wait for a command"))?;
        Ok(status.code().unwrap_or(137))
    };
    // Sizes go nowhere: no tool draws.
    let resize = request.tty.then(|| tokio::sync::mpsc::channel(1).0);
    Ok(ExecSession { stdin, stdout, stderr, resize, exit: exit.boxed() })
}

/// Both outputs of a command in one, as of a terminal.
fn both(command: &mut Command) -> std::io::Result<OutputStream> {
    let (reader, writer) = std::io::pipe()?;
    command.stdout(writer.try_clone()?).stderr(writer);
    Ok(terminal(Receiver::from_owned_fd(reader.into())?))
}

/// What a process prints as a terminal passes it on: lines begin at the left.
fn terminal(mut from: impl AsyncRead + Send + Unpin + 'static) -> OutputStream {
    let (near, mut far) = tokio::io::duplex(BUFFER);
    tokio::spawn(async move {
        let mut buffer = vec![0; BUFFER];
        while let Ok(n @ 1..) = from.read(&mut buffer).await {
            let lines = buffer.get(..n).unwrap_or_default().split_inclusive(|byte| *byte == b'\n');
            let text = lines.flat_map(|line| match line.strip_suffix(b"\n") {
                Some(line) => [line, b"\r\n"],
                None => [line, b""],
            });
            match far.write_all(&text.collect::<Vec<_>>().concat()).await {
                Err(error) if error.kind() == ErrorKind::BrokenPipe => return,
                _ => {}
            }
        }
    });
    Box::new(near)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tools_are_run() {
        let asked = |line: &str| {
            let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            tool(&words).map(str::to_owned).map_err(|error| error.to_string())
        };
        assert_eq!(asked("etcdctl endpoint health"), Ok("etcdctl".to_owned()));
        assert_eq!(asked("/usr/local/bin/etcdctl get x"), Ok("etcdctl".to_owned()));
        assert_eq!(asked("kube-apiserver -h"), Ok("kube-apiserver".to_owned()));
        for (line, why) in [
            ("sh", "executable file not found in $PATH"),
            ("", "no command"),
            ("kube-apiserver", "is already running"),
            ("kube-scheduler --help --write-config-to=/x", "is already running"),
        ] {
            let error = asked(line).expect_err(line);
            assert!(error.contains(why), "{line}: {error}");
        }
    }

    #[tokio::test]
    async fn lines_begin_at_the_left_of_a_terminal() {
        let mut text = String::new();
        terminal(std::io::Cursor::new("a\nb\n\nc")).read_to_string(&mut text).await.expect("text");
        assert_eq!(text, "a\r\nb\r\n\r\nc");
    }
}
