//! The line discipline of a simulated terminal.

const CTRL_C: u8 = 0x03;
const CTRL_D: u8 = 0x04;
/// Only this much of a line is kept, which is enough to recognize `exit`.
const MAX_LINE_BYTES: usize = 64;

/// Echoes typed input, and recognizes the ways to leave. A terminal in raw mode never sends EOF.
#[derive(Debug, Default)]
pub(super) struct Terminal {
    line: Vec<u8>,
    pub(super) is_closed: bool,
}

impl Terminal {
    /// Returns the echo of `input`, up to Ctrl-C, Ctrl-D or the line `exit`.
    pub(super) fn echo(&mut self, input: &[u8]) -> Vec<u8> {
        let mut output = Vec::new();
        for &byte in input {
            if matches!(byte, b'\r' | b'\n' | CTRL_C | CTRL_D) {
                output.extend(b"\r\n");
                self.is_closed = matches!(byte, CTRL_C | CTRL_D) || self.line.trim_ascii() == b"exit";
                self.line.clear();
            } else {
                output.push(byte);
                if self.line.len() < MAX_LINE_BYTES {
                    self.line.push(byte);
                }
            }
            if self.is_closed {
                break;
            }
        }
        output
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terminal_closes_on_ctrl_c_ctrl_d_and_exit() {
        for (input, echo, is_closed) in [
            ("ls\r", "ls\r\n", false),
            ("no exit\r", "no exit\r\n", false),
            ("ls\rexit\rmore", "ls\r\nexit\r\n", true),
            ("\x03", "\r\n", true),
            ("a\x04b", "a\r\n", true),
        ] {
            let mut terminal = Terminal::default();
            assert_eq!((terminal.echo(input.as_bytes()), terminal.is_closed), (echo.into(), is_closed));
        }
    }
}
