//! The `channel.k8s.io` subprotocols, in which each message starts with a channel number. The `base64`
//! variants use text messages with the channel as an ASCII digit, for clients without binary support.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::{BufMut, Bytes, BytesMut};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ListMeta, StatusCause, StatusDetails};
use serde::{Deserialize, Serialize};
use tokio_tungstenite::tungstenite::Message;

use super::upgrade::Subprotocol;
use crate::{Error, seam::TerminalSize};

pub(super) const STDIN: u8 = 0;
pub(super) const STDOUT: u8 = 1;
pub(super) const STDERR: u8 = 2;
pub(super) const STATUS: u8 = 3;
pub(super) const RESIZE: u8 = 4;
const CLOSE: u8 = 255;

/// The channel subprotocol of an exec, attach or port-forward session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ChannelProtocol {
    name: &'static str,
    version: u8,
    is_text: bool,
}

impl ChannelProtocol {
    const ALL: [Self; 6] = [
        Self { name: "v5.channel.k8s.io", version: 5, is_text: false },
        Self { name: "v4.channel.k8s.io", version: 4, is_text: false },
        Self { name: "v4.base64.channel.k8s.io", version: 4, is_text: true },
        Self { name: "channel.k8s.io", version: 1, is_text: false },
        Self { name: "base64.channel.k8s.io", version: 1, is_text: true },
        // The unnamed default protocol, for clients that request no subprotocol.
        Self { name: "", version: 1, is_text: false },
    ];

    /// The supported subprotocols: all of them over WebSocket, and `v4.channel.k8s.io` over SPDY.
    pub(super) const SUPPORTED: [Subprotocol; 7] = {
        // The loop overwrites all entries but the last.
        let mut supported = [Subprotocol::spdy("v4.channel.k8s.io"); 7];
        let mut index = 0;
        while index < Self::ALL.len() {
            supported[index] = Subprotocol::websocket(Self::ALL[index].name);
            index += 1;
        }
        supported
    };

    pub(super) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|protocol| protocol.name == name)
    }

    /// Returns whether a session ends with a `Status`. Otherwise a failure is reported as plain text, and success
    /// is not reported.
    fn has_json_status(self) -> bool {
        self.version >= 4
    }

    /// Returns whether a message on [`CLOSE`] closes the channel that it names. Without that, a command never sees
    /// EOF on stdin.
    fn can_close_channels(self) -> bool {
        self.version >= 5
    }

    /// Encodes a channel number and its payload as a WebSocket message for the client.
    pub(super) fn encode(self, message: Bytes) -> Message {
        match message.split_first() {
            Some((channel, data)) if self.is_text => {
                let channel = char::from(channel.wrapping_add(b'0'));
                Message::text(format!("{channel}{}", BASE64_STANDARD.encode(data)))
            }
            _ => Message::Binary(message),
        }
    }

    /// Decodes a client message into its channel number and payload. Returns `None` for a malformed message,
    /// and for a control message such as a ping, whose payload is arbitrary.
    pub(super) fn decode(self, message: Message) -> Option<(u8, Bytes)> {
        if !message.is_binary() && !message.is_text() {
            return None;
        }

        let message = message.into_data();
        let (channel, data) = message.split_first()?;
        if self.is_text {
            Some((channel.checked_sub(b'0')?, BASE64_STANDARD.decode(data).ok()?.into()))
        } else {
            Some((*channel, message.slice(1..)))
        }
    }
}

/// A message from an exec or attach client.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ExecClientMessage {
    Stdin(Bytes),
    StdinEof,
    Resize(TerminalSize),
    /// A message that the server ignores.
    Ignored,
}

impl ExecClientMessage {
    pub(super) fn parse(protocol: ChannelProtocol, message: Message) -> Self {
        match protocol.decode(message) {
            Some((STDIN, data)) => Self::Stdin(data),
            Some((RESIZE, data)) => parse_terminal_size(&data).map_or(Self::Ignored, Self::Resize),
            Some((CLOSE, data)) if protocol.can_close_channels() && data.first() == Some(&STDIN) => {
                Self::StdinEof
            }
            _ => Self::Ignored,
        }
    }
}

pub(super) fn parse_terminal_size(json: &[u8]) -> Option<TerminalSize> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct ResizeMessage {
        width: u16,
        height: u16,
    }
    let size: ResizeMessage = serde_json::from_slice(json).ok()?;
    Some(TerminalSize { width: size.width, height: size.height })
}

/// Builds an output message: the channel number followed by `data`.
pub(super) fn channel_message(channel: u8, data: &[u8]) -> Bytes {
    let mut message = BytesMut::with_capacity(data.len() + 1);
    message.put_u8(channel);
    message.put_slice(data);
    message.freeze()
}

/// Builds the final status message of a session, if the protocol version sends one for this result.
pub(super) fn status_message(protocol: ChannelProtocol, result: &Result<i32, Error>) -> Option<Bytes> {
    let status = SessionStatus::new(result);
    if protocol.has_json_status() {
        let json = serde_json::to_vec(&status).expect("a status consists of strings and numbers");
        return Some(channel_message(STATUS, &json));
    }

    // Older versions send only the text of a failure.
    status.message.map(|message| channel_message(STATUS, message.as_bytes()))
}

/// The `Status` that ends a session. Unlike k8s-openapi's, it has no `kind` and `apiVersion`.
#[derive(Default, Serialize)]
struct SessionStatus {
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    details: Option<StatusDetails>,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<String>,
    metadata: ListMeta,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
    status: &'static str,
}

impl SessionStatus {
    fn new(result: &Result<i32, Error>) -> Self {
        match result {
            Ok(0) => Self { status: "Success", ..Self::default() },
            Ok(code) => {
                let cause = StatusCause {
                    reason: Some("ExitCode".to_owned()),
                    message: Some(code.to_string()),
                    ..StatusCause::default()
                };
                Self {
                    status: "Failure",
                    reason: Some("NonZeroExitCode"),
                    message: Some(format!("command terminated with non-zero exit code: exit status {code}")),
                    details: Some(StatusDetails { causes: Some(vec![cause]), ..StatusDetails::default() }),
                    ..Self::default()
                }
            }
            Err(error) => Self {
                status: "Failure",
                reason: Some("InternalError"),
                code: Some(http::StatusCode::INTERNAL_SERVER_ERROR.as_u16()),
                message: Some(format!("error executing command in container: {error}")),
                ..Self::default()
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(name: &str) -> ChannelProtocol {
        ChannelProtocol::from_name(name).unwrap()
    }

    #[test]
    fn channel_messages_parse_by_channel_number() {
        let parse =
            |name, message: &'static [u8]| ExecClientMessage::parse(named(name), Message::binary(message));
        let input = || ExecClientMessage::Stdin(Bytes::from_static(b"input"));
        for (name, message) in [
            ("v4.channel.k8s.io", &b"\0input"[..]),
            ("", b"\0input"),
            ("base64.channel.k8s.io", b"0aW5wdXQ="),
            ("v4.base64.channel.k8s.io", b"0aW5wdXQ="),
        ] {
            assert_eq!(parse(name, message), input(), "{name}");
        }
        assert_eq!(parse("v5.channel.k8s.io", b"\xff\0"), ExecClientMessage::StdinEof);
        assert_eq!(parse("v4.channel.k8s.io", b"\xff\0"), ExecClientMessage::Ignored);
        let size = TerminalSize { width: 80, height: 24 };
        assert_eq!(
            parse("channel.k8s.io", b"\x04{\"Width\":80,\"Height\":24}"),
            ExecClientMessage::Resize(size)
        );
        for malformed in [&b""[..], b"\x04{}", b"\x04x", b"\x09", b"\xff", b"\x01x"] {
            assert_eq!(parse("v5.channel.k8s.io", malformed), ExecClientMessage::Ignored, "{malformed:?}");
            assert_eq!(
                parse("base64.channel.k8s.io", malformed),
                ExecClientMessage::Ignored,
                "{malformed:?}"
            );
        }
    }

    #[test]
    fn channel_decoding_ignores_ping_and_pong_payloads() {
        let payload = || Bytes::from_static(b"\0random");
        for message in [Message::Ping(payload()), Message::Pong(payload())] {
            assert_eq!(named("").decode(message), None);
        }
    }

    #[test]
    fn base64_channel_number_is_one_character() {
        let protocol = named("v4.base64.channel.k8s.io");
        let message = protocol.encode(channel_message(10, b"a"));
        assert_eq!(message, Message::text(":YQ=="));
        assert_eq!(protocol.decode(message), Some((10, Bytes::from_static(b"a"))));
    }

    #[test]
    fn exit_status_is_encoded_per_subprotocol_version() {
        let text = |name, result| {
            let message = status_message(named(name), &result)?;
            Some(named(name).encode(message).into_text().unwrap().to_string())
        };
        let failed = text("v4.channel.k8s.io", Ok(3)).unwrap();
        assert!(
            failed.starts_with("\u{3}{") && failed.contains(r#"{"message":"3","reason":"ExitCode"}"#),
            "{failed}"
        );
        assert!(text("v5.channel.k8s.io", Ok(0)).unwrap().ends_with(r#""status":"Success"}"#));
        assert_eq!(text("channel.k8s.io", Ok(0)), None);
        let plain = "command terminated with non-zero exit code: exit status 3";
        assert_eq!(text("channel.k8s.io", Ok(3)), Some(format!("\u{3}{plain}")));
        assert_eq!(text("base64.channel.k8s.io", Ok(3)), Some(format!("3{}", BASE64_STANDARD.encode(plain))));
    }
}
