#[rustfmt::skip]
#[path = "../../../../../kube-netproxy/ingress/src/server/connection/proxy_protocol.rs"]
mod parser;

use std::io;
use std::net::IpAddr;

use self::parser::{Peek, ProxiedConnection};
use crate::Target;
use crate::chunked::{Chunked, block_on};

/// The PROXY reader consumes exactly its header, however it arrives, and both versions carry the same address.
pub const PROXY_PROTOCOL: Target = Target { name: "proxy_protocol", check, seeds, max_memory: 1 << 20 };

const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

fn check(input: &[u8]) -> bool {
    let result = read(input, input.len());
    assert_eq!(read(input, 0), result);
    let Some((connection, consumed)) = result else { return false };
    assert_eq!(consumed, header_length(input));

    for header in connection.iter().flat_map(encode) {
        let (again, _) = read(&header, header.len()).expect("an encoded header is valid");
        assert_eq!(again, connection);
    }
    consumed > 0
}

/// Returns the header and the number of consumed bytes.
fn read(input: &[u8], size: usize) -> Option<(Option<ProxiedConnection>, usize)> {
    let mut stream = Chunked { rest: input, size };
    let connection = block_on(parser::read(&mut stream))?.ok()?;
    Some((connection, input.len() - stream.rest.len()))
}

impl Peek for Chunked<'_> {
    async fn peek(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // More bytes have arrived since the last look.
        self.size += 2;
        io::Read::read(&mut &self.rest[..self.size.min(self.rest.len())], buffer)
    }
}

fn header_length(input: &[u8]) -> usize {
    match input.strip_prefix(V2_SIGNATURE) {
        Some([_, _, high, low, ..]) => 16 + usize::from(u16::from_be_bytes([*high, *low])),
        _ if input.starts_with(b"PROXY ") => 1 + input.iter().take_while(|byte| **byte != b'\n').count(),
        _ => 0,
    }
}

fn encode(ProxiedConnection { client, port }: &ProxiedConnection) -> [Vec<u8>; 2] {
    let ip = client.ip();
    let (name, head, address) = match ip {
        IpAddr::V4(ip) => ("TCP4", [0x21, 0x11, 0, 12], ip.octets().to_vec()),
        IpAddr::V6(ip) => ("TCP6", [0x21, 0x21, 0, 36], ip.octets().to_vec()),
    };
    [
        format!("PROXY {name} {ip} {ip} {} {port}\r\n", client.port()).into(),
        [V2_SIGNATURE, &head, &address, &address, &client.port().to_be_bytes(), &port.to_be_bytes()].concat(),
    ]
}

fn seeds() -> Vec<Vec<u8>> {
    let mut headers = vec![b"PROXY UNKNOWN\r\n".to_vec(), [V2_SIGNATURE, b"\x20\0\0\x03\x04\0\0"].concat()];
    for client in ["192.0.2.1:4711", "[2001:db8::1]:65535"] {
        headers.extend(encode(&ProxiedConnection {
            client: client.parse().expect("it is an address"),
            port: 443,
        }));
    }
    headers.iter().map(|header| [header, &b"GET / HTTP/1.1\r\n"[..]].concat()).collect()
}
