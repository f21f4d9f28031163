//! A shell in a pod, reached through kubectl.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Stdio;

use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::Failure;

const BLOCK_BYTES: usize = 64 << 10;
/// The port on which the pod serves shells.
const PORT: u16 = 5000;

pub(super) struct PodShell {
    input: Box<dyn AsyncWrite + Send + Unpin>,
    output: BufReader<Box<dyn AsyncRead + Send + Unpin>>,
    _kubectl: Child,
}

impl PodShell {
    /// Opens a shell with `kubectl exec`.
    pub(super) fn exec(kubeconfig: &Path, pod: &str) -> Result<Self, Failure> {
        let mut kubectl = kubectl(kubeconfig, &["exec", "-i", pod, "--", "/bin/busybox", "sh"])?;
        let input = kubectl.stdin.take().ok_or("kubectl has no input")?;
        let output = kubectl.stdout.take().ok_or("kubectl has no output")?;
        Ok(Self { input: Box::new(input), output: BufReader::new(Box::new(output)), _kubectl: kubectl })
    }

    /// Starts a server in the pod, and opens a second shell with `kubectl port-forward`.
    pub(super) async fn port_forward(&mut self, kubeconfig: &Path, pod: &str) -> Result<Self, Failure> {
        self.run(&format!(
            "/bin/busybox nc -l -p {PORT} -e /bin/busybox sh & \
             until /bin/busybox netstat -ltn | /bin/busybox grep -q :{PORT}; do /bin/busybox sleep 0.1; done"
        ))
        .await?;

        let mut kubectl =
            kubectl(kubeconfig, &["port-forward", "--address=127.0.0.1", pod, &PORT.to_string()])?;
        let messages = kubectl.stdout.as_mut().ok_or("kubectl has no output")?;
        BufReader::new(messages).lines().next_line().await?.ok_or("kubectl port-forward has exited")?;

        let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, PORT)).await?;
        socket.set_nodelay(true)?;
        let (output, input) = socket.into_split();
        Ok(Self { input: Box::new(input), output: BufReader::new(Box::new(output)), _kubectl: kubectl })
    }

    /// Runs a command that prints nothing, and waits for its success.
    pub(super) async fn run(&mut self, command: &str) -> Result<(), Failure> {
        self.send_line(&format!("{command}; echo $?")).await?;
        self.expect_line("0").await
    }

    pub(super) async fn upload(&mut self, bytes: usize) -> Result<(), Failure> {
        // The shell reads ahead, so the data must not follow before it has read the command.
        self.send_line(&format!("echo ready; {} iflag=fullblock of=/dev/null; echo $?", dd(bytes))).await?;
        self.expect_line("ready").await?;

        let block = vec![0; BLOCK_BYTES];
        for _ in 0..bytes / BLOCK_BYTES {
            self.input.write_all(&block).await?;
        }
        self.expect_line("0").await
    }

    pub(super) async fn download(&mut self, bytes: usize) -> Result<(), Failure> {
        self.send_line(&format!("{} if=/dev/zero; echo $?", dd(bytes))).await?;

        let mut block = vec![0; BLOCK_BYTES];
        for _ in 0..bytes / BLOCK_BYTES {
            self.output.read_exact(&mut block).await?;
        }
        self.expect_line("0").await
    }

    async fn send_line(&mut self, line: &str) -> Result<(), Failure> {
        Ok(self.input.write_all(format!("{line}\n").as_bytes()).await?)
    }

    async fn expect_line(&mut self, expected: &str) -> Result<(), Failure> {
        let mut line = String::new();
        (&mut self.output).take(200).read_line(&mut line).await?;
        if line.trim_end() != expected {
            return Err(format!("the pod's shell printed {line:?} instead of {expected:?}").into());
        }
        Ok(())
    }
}

fn dd(bytes: usize) -> String {
    format!("/bin/busybox dd bs={BLOCK_BYTES} count={} 2>/dev/null", bytes / BLOCK_BYTES)
}

fn kubectl(kubeconfig: &Path, arguments: &[&str]) -> Result<Child, Failure> {
    let mut command = Command::new("kubectl");
    command.env("KUBECONFIG", kubeconfig).env("KUBECACHEDIR", kubeconfig.with_file_name("cache"));
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    Ok(command.spawn().map_err(|error| format!("kubectl: {error}"))?)
}
