//! The messages of Kubernetes' channel subprotocols. The first byte of each is its channel.

use serde::{Deserialize, Serialize};

use super::{Exit, TerminalSize};

pub(super) const STDIN: u8 = 0;
pub(super) const STDOUT: u8 = 1;
pub(super) const STDERR: u8 = 2;
pub(super) const STATUS: u8 = 3;
pub(super) const RESIZE: u8 = 4;
pub(super) const CLOSE: u8 = 255;

/// The supported WebSocket subprotocols, in order of preference.
pub(super) const PROTOCOLS: &str = "v5.channel.k8s.io, v4.channel.k8s.io";

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ResizeMessage {
    width: u16,
    height: u16,
}

/// The fields of a Kubernetes `Status` that describe how a command ended.
#[derive(Deserialize, Default)]
#[serde(default)]
struct ExecStatus {
    status: String,
    message: String,
    details: Option<ExecStatusDetails>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct ExecStatusDetails {
    causes: Vec<ExecStatusCause>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct ExecStatusCause {
    reason: String,
    message: String,
}

pub(super) fn data(channel: u8, payload: &[u8]) -> Vec<u8> {
    let mut frame = Vec::with_capacity(payload.len() + 1);
    frame.push(channel);
    frame.extend_from_slice(payload);
    frame
}

pub(super) fn resize(size: TerminalSize) -> Vec<u8> {
    let message = ResizeMessage { width: size.width, height: size.height };
    // Serializing two integers cannot fail.
    data(RESIZE, &serde_json::to_vec(&message).unwrap_or_default())
}

/// Parses the `Status` sent on channel 3 into success, an exit code from its causes, or an error message.
pub(super) fn parse_exit_status(status: &[u8]) -> Exit {
    let Ok(status) = serde_json::from_slice::<ExecStatus>(status) else {
        return Exit::Failed(String::from_utf8_lossy(status).into_owned());
    };
    if status.status == "Success" {
        return Exit::Code(0);
    }

    if let Some(details) = &status.details
        && let Some(cause) = details.causes.iter().find(|cause| cause.reason == "ExitCode")
        && let Ok(code) = cause.message.parse()
    {
        return Exit::Code(code);
    }
    Exit::Failed(status.message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_channel_parses_exit_codes_and_failures() {
        let cases: [(&[u8], Exit); 4] = [
            (br#"{"status":"Success"}"#, Exit::Code(0)),
            (
                br#"{"status":"Failure","reason":"NonZeroExitCode","details":{"causes":[{"reason":"ExitCode","message":"3"}]}}"#,
                Exit::Code(3),
            ),
            (br#"{"status":"Failure","message":"no such file"}"#, Exit::Failed("no such file".into())),
            (b"not json", Exit::Failed("not json".into())),
        ];
        for (input, expected) in cases {
            assert_eq!(parse_exit_status(input), expected);
        }
    }

    #[test]
    fn resize_frame_uses_pascal_case_json() {
        assert_eq!(resize(TerminalSize { width: 80, height: 24 }), b"\x04{\"Width\":80,\"Height\":24}");
    }
}
