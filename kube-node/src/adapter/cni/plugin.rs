//! The CNI plugin binary, which forwards its invocation to a [`CniServer`](super::CniServer).

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use serde::Serialize;
use serde_json::{Value, json};

use super::wire::{CniError, CniRequest, CniResponse, MAX_MESSAGE_BYTES, code};
use crate::host::rpc::ShortSocketPath;

const SUPPORTED_VERSIONS: [&str; 5] = ["0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"];
/// Timeout for the server's response; shorter than the kubelet's timeout for creating a sandbox.
const TIMEOUT: Duration = Duration::from_secs(90);

/// The output of the `VERSION` command.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct VersionResult {
    cni_version: &'static str,
    supported_versions: &'static [&'static str],
}

/// The output of a failed command.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ErrorResult<'a> {
    cni_version: &'a str,
    code: u32,
    msg: String,
}

/// Returns the CNI configuration list for a network `name`, whose plugin binary of the same name
/// [calls](run_plugin) the server at `socket`.
///
/// A `DEL` fails while the server is down, and the runtime retries it. If the network cleans up removed
/// sandboxes by itself, set `"delWithoutServer": true` in the plugin's object to make such a `DEL` succeed.
#[must_use]
pub fn conflist(name: &str, socket: &Path) -> Value {
    let plugin = json!({
        "type": name,
        "socket": socket.to_string_lossy(),
        "capabilities": {"portMappings": true, "bandwidth": true},
    });
    // Set `cniVersion` to 0.4.0, since a runtime that does not read `cniVersions` may not support CNI 1.0.0 either.
    json!({"cniVersion": "0.4.0", "cniVersions": SUPPORTED_VERSIONS, "name": name, "plugins": [plugin]})
}

/// The `main` of a CNI plugin binary: reads the `CNI_*` variables from `env` and the configuration from
/// `stdin`, calls the [`CniServer`](super::CniServer) that the [configuration](conflist) names, and prints
/// the result or error to `stdout`. This function blocks.
pub fn run_plugin(
    env: impl IntoIterator<Item = (String, String)>,
    stdin: impl Read,
    mut stdout: impl Write,
) -> ExitCode {
    let env = env.into_iter().filter(|(name, _)| name.starts_with("CNI_")).collect();
    let mut request = CniRequest { env, ..CniRequest::default() };

    let (output, exit_code) = match handle_invocation(&mut request, stdin) {
        // A command without a result prints nothing.
        Ok(Value::Null) => return ExitCode::SUCCESS,
        Ok(result) => (result, ExitCode::SUCCESS),
        Err(CniError { code, msg }) => {
            (json!(ErrorResult { cni_version: request.version(), code, msg }), ExitCode::FAILURE)
        }
    };
    match writeln!(stdout, "{output}") {
        Ok(()) => exit_code,
        Err(_) => ExitCode::FAILURE,
    }
}

/// Completes `request` with the configuration from `stdin`, and forwards it to the server.
fn handle_invocation(request: &mut CniRequest, stdin: impl Read) -> CniResponse {
    let command = request.variable("CNI_COMMAND")?.to_owned();
    if command == "VERSION" {
        return Ok(json!(VersionResult { cni_version: "1.1.0", supported_versions: &SUPPORTED_VERSIONS }));
    }

    request.config = serde_json::from_reader(io::BufReader::new(stdin.take(MAX_MESSAGE_BYTES)))
        .map_err(|error| CniError::new(code::UNDECODABLE, format!("invalid configuration: {error}")))?;
    let version = request.version();
    if !SUPPORTED_VERSIONS.contains(&version) {
        return Err(CniError::new(code::VERSION, format!("incompatible CNI version {version:?}")));
    }

    // The file stays open until the response arrives, because the server reaches the namespace through it. If
    // it cannot be opened, the server falls back to the path.
    let netns = request.variable("CNI_NETNS").ok().and_then(|path| File::open(path).ok());
    request.netns_fd = netns.as_ref().map(AsRawFd::as_raw_fd);

    let Some(socket) = request.config["socket"].as_str() else {
        return Err(CniError::new(code::CONFIGURATION, "\"socket\" is missing"));
    };
    match connect(Path::new(socket)) {
        Ok(server) => {
            send_request(&server, request).map_err(|error| server_down(&command, socket, &error))?
        }
        Err(error) => {
            // With this setting, the network cleans up removed sandboxes by itself once it is back.
            let del_needs_no_server = request.config["delWithoutServer"] == true;
            if command == "DEL" && del_needs_no_server {
                return Ok(Value::Null);
            }
            Err(server_down(&command, socket, &error))
        }
    }
}

fn connect(socket: &Path) -> io::Result<UnixStream> {
    let short_path = ShortSocketPath::new(socket)?;
    UnixStream::connect(short_path.as_path())
}

/// Builds the error for a server that cannot be reached.
fn server_down(command: &str, socket: &str, error: &io::Error) -> CniError {
    let code = if command == "STATUS" { code::UNAVAILABLE } else { code::TRY_AGAIN };
    CniError::new(code, format!("the node's network does not answer at {socket}: {error}"))
}

fn send_request(mut server: &UnixStream, request: &CniRequest) -> io::Result<CniResponse> {
    server.set_read_timeout(Some(TIMEOUT))?;
    server.set_write_timeout(Some(TIMEOUT))?;
    server.write_all((serde_json::to_string(request)? + "\n").as_bytes())?;
    Ok(serde_json::from_reader(io::BufReader::new(server.take(MAX_MESSAGE_BYTES)))?)
}
