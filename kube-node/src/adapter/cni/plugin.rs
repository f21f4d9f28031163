//! The plugin binary, which passes its invocation on to a [`CniServer`](super::CniServer).

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use serde_json::{Value, json};

use super::wire::{Answer, Call, MOST_BYTES, Refusal, at_socket, code};

const VERSIONS: [&str; 5] = ["0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"];
/// Less than a kubelet waits for a sandbox.
const TIMEOUT: Duration = Duration::from_secs(90);

/// The configuration list of a network `name`, whose plugin binary of the same name [calls](run_plugin) the server at `socket`.
///
/// A `DEL` fails while the server is down, and the runtime retries it. If the network finds sandboxes that are gone by itself, set
/// `"delWithoutServer": true` in the plugin's object, and it succeeds.
#[must_use]
pub fn conflist(name: &str, socket: &Path) -> Value {
    let plugin = json!({"type": name, "socket": socket.to_string_lossy(), "capabilities": {"portMappings": true, "bandwidth": true}});
    // A runtime that does not know `cniVersions` may not know 1.0.0 either.
    json!({"cniVersion": "0.4.0", "cniVersions": VERSIONS, "name": name, "plugins": [plugin]})
}

/// The `main` of a CNI plugin binary: reads the `CNI_*` variables of `env` and the configuration on `stdin`, asks the
/// [`CniServer`](super::CniServer) that the [configuration](conflist) names, and prints the result or error to `stdout`. Blocks.
pub fn run_plugin(
    env: impl IntoIterator<Item = (String, String)>,
    stdin: impl Read,
    mut stdout: impl Write,
) -> ExitCode {
    let env = env.into_iter().filter(|(name, _)| name.starts_with("CNI_")).collect();
    let mut call = Call { env, ..Call::default() };
    let (printed, exit) = match answer(&mut call, stdin) {
        Ok(Value::Null) => return ExitCode::SUCCESS,
        Ok(result) => (result, ExitCode::SUCCESS),
        Err(Refusal { code, msg }) => {
            (json!({"cniVersion": call.version(), "code": code, "msg": msg}), ExitCode::FAILURE)
        }
    };
    writeln!(stdout, "{printed}").map_or(ExitCode::FAILURE, |()| exit)
}

fn answer(call: &mut Call, stdin: impl Read) -> Answer {
    let command = call.variable("CNI_COMMAND")?.to_owned();
    if command == "VERSION" {
        return Ok(json!({"cniVersion": "1.1.0", "supportedVersions": VERSIONS}));
    }
    let config = serde_json::from_reader(io::BufReader::new(stdin.take(MOST_BYTES)));
    call.config =
        config.map_err(|error| Refusal::new(code::UNDECODABLE, format!("invalid configuration: {error}")))?;
    if !VERSIONS.contains(&call.version()) {
        return Err(Refusal::new(code::VERSION, format!("incompatible CNI version {:?}", call.version())));
    }
    let netns = call.variable("CNI_NETNS").ok().and_then(|path| File::open(path).ok());
    call.netns_fd = netns.as_ref().map(AsRawFd::as_raw_fd);
    let socket = call.config["socket"]
        .as_str()
        .ok_or_else(|| Refusal::new(code::CONFIGURATION, "\"socket\" is missing"))?;
    let code = if command == "STATUS" { code::UNAVAILABLE } else { code::TRY_AGAIN };
    let down = |error| Refusal::new(code, format!("the node's network does not answer at {socket}: {error}"));
    match at_socket(Path::new(socket), |path| UnixStream::connect(path)) {
        Ok(server) => ask(&server, call).map_err(down)?,
        Err(_) if command == "DEL" && call.config["delWithoutServer"] == true => Ok(Value::Null),
        Err(error) => Err(down(error)),
    }
}

fn ask(mut server: &UnixStream, call: &Call) -> io::Result<Answer> {
    server.set_read_timeout(Some(TIMEOUT))?;
    server.set_write_timeout(Some(TIMEOUT))?;
    server.write_all((serde_json::to_string(call)? + "\n").as_bytes())?;
    Ok(serde_json::from_reader(io::BufReader::new(server.take(MOST_BYTES)))?)
}
