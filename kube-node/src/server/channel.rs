//! Kubernetes' channel subprotocols: each message begins with the number of a channel. Those that say `base64` speak in text, with a digit
//! for the number, for clients that have no bytes.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::{BufMut, Bytes, BytesMut};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::Message;

use super::upgrade::{Spoken, Transport};
use crate::Error;
use crate::seam::TerminalSize;

pub(super) const STDOUT: u8 = 1;
pub(super) const STDERR: u8 = 2;
pub(super) const STDIN: u8 = 0;
pub(super) const STATUS: u8 = 3;
pub(super) const RESIZE: u8 = 4;
const CLOSE: u8 = 255;

/// The subprotocol a session speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Protocol {
    name: &'static str,
    /// Before 4 a command's failure is told in plain words, its success not at all; from 5 on channel 255 closes the channel named in its
    /// message, without which a command never sees the end of its input.
    version: u8,
    is_text: bool,
}

impl Protocol {
    const ALL: [Self; 6] = [
        Self::new("v5.channel.k8s.io", 5, false),
        Self::new("v4.channel.k8s.io", 4, false),
        Self::new("v4.base64.channel.k8s.io", 4, true),
        Self::new("channel.k8s.io", 1, false),
        Self::new("base64.channel.k8s.io", 1, true),
        // Who names none.
        Self::new("", 1, false),
    ];

    /// What sessions are carried over: all of them over a WebSocket, and one over SPDY.
    pub(super) const SPOKEN: [Spoken; 7] = {
        let mut spoken = [(Transport::Spdy, "v4.channel.k8s.io"); 7];
        let mut at = 0;
        while at < Self::ALL.len() {
            spoken[at] = (Transport::WebSocket, Self::ALL[at].name);
            at += 1;
        }
        spoken
    };

    const fn new(name: &'static str, version: u8, is_text: bool) -> Self {
        Self { name, version, is_text }
    }

    pub(super) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|protocol| protocol.name == name)
    }

    /// A message for the client, of a channel's number and what is said on it.
    pub(super) fn message(self, message: Bytes) -> Message {
        match message.split_first() {
            Some((channel, data)) if self.is_text => {
                Message::text(format!("{channel}{}", BASE64_STANDARD.encode(data)))
            }
            _ => Message::Binary(message),
        }
    }

    /// What a client sent, as the number of a channel and bytes; nothing if it is not of that form.
    fn bytes(self, message: Bytes) -> Bytes {
        let plain = || {
            let (channel, data) = message.split_first()?;
            let mut plain = vec![channel.checked_sub(b'0')?];
            BASE64_STANDARD.decode_vec(data, &mut plain).ok()?;
            Some(Bytes::from(plain))
        };
        if self.is_text { plain().unwrap_or_default() } else { message }
    }
}

/// What a client says.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Input {
    Stdin(Bytes),
    EndOfStdin,
    Resize(TerminalSize),
    /// Nothing this side acts on.
    Ignored,
}

impl Input {
    pub(super) fn parse(protocol: Protocol, message: Bytes) -> Self {
        let mut message = protocol.bytes(message);
        if message.is_empty() {
            return Self::Ignored;
        }
        match message.split_to(1).first() {
            Some(&STDIN) => Self::Stdin(message),
            Some(&RESIZE) => size(&message).map_or(Self::Ignored, Self::Resize),
            Some(&CLOSE) if protocol.version >= 5 && message.first() == Some(&STDIN) => Self::EndOfStdin,
            _ => Self::Ignored,
        }
    }
}

pub(super) fn size(json: &[u8]) -> Option<TerminalSize> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Size {
        width: u16,
        height: u16,
    }
    let size: Size = serde_json::from_slice(json).ok()?;
    Some(TerminalSize { width: size.width, height: size.height })
}

/// A piece of output.
pub(super) fn output(channel: u8, data: &[u8]) -> Bytes {
    let mut message = BytesMut::with_capacity(data.len() + 1);
    message.put_u8(channel);
    message.put_slice(data);
    message.freeze()
}

/// How a session ended: the last message, if there is one.
pub(super) fn status(protocol: Protocol, ended: &Result<i32, Error>) -> Option<Bytes> {
    let status = verdict(ended);
    let message = match status["message"].as_str() {
        _ if protocol.version >= 4 => status.to_string(),
        message => message?.to_owned(),
    };
    Some(output(STATUS, message.as_bytes()))
}

fn verdict(ended: &Result<i32, Error>) -> Value {
    match ended {
        Ok(0) => json!({"metadata": {}, "status": "Success"}),
        Ok(code) => json!({
            "metadata": {}, "status": "Failure", "reason": "NonZeroExitCode",
            "message": format!("command terminated with non-zero exit code: exit status {code}"),
            "details": {"causes": [{"reason": "ExitCode", "message": code.to_string()}]}}),
        Err(error) => json!({
            "metadata": {}, "status": "Failure", "reason": "InternalError", "code": 500,
            "message": format!("error executing command in container: {error}")}),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(name: &str) -> Protocol {
        Protocol::named(name).unwrap()
    }

    #[test]
    fn messages_are_read_by_their_channel() {
        let parse = |name, message: &'static [u8]| Input::parse(named(name), Bytes::from_static(message));
        let input = || Input::Stdin(Bytes::from_static(b"input"));
        for (name, message) in [
            ("v4.channel.k8s.io", &b"\0input"[..]),
            ("", b"\0input"),
            ("base64.channel.k8s.io", b"0aW5wdXQ="),
            ("v4.base64.channel.k8s.io", b"0aW5wdXQ="),
        ] {
            assert_eq!(parse(name, message), input(), "{name}");
        }
        assert_eq!(parse("v5.channel.k8s.io", b"\xff\0"), Input::EndOfStdin);
        assert_eq!(parse("v4.channel.k8s.io", b"\xff\0"), Input::Ignored);
        let size = TerminalSize { width: 80, height: 24 };
        assert_eq!(parse("channel.k8s.io", b"\x04{\"Width\":80,\"Height\":24}"), Input::Resize(size));
        for odd in [&b""[..], b"\x04{}", b"\x04x", b"\x09", b"\xff", b"\x01x"] {
            assert_eq!(parse("v5.channel.k8s.io", odd), Input::Ignored, "{odd:?}");
            assert_eq!(parse("base64.channel.k8s.io", odd), Input::Ignored, "{odd:?}");
        }
    }

    #[test]
    fn an_end_is_told_as_the_subprotocol_tells_it() {
        let text = |name, ended| {
            let message = status(named(name), &ended)?;
            Some(named(name).message(message).into_text().unwrap().to_string())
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
