use futures::FutureExt;
use kube_shared_transport::AuthorityRewriter;
use tokio::io::AsyncReadExt;

use crate::Target;
use crate::chunked::Chunked;

/// The `:authority` rewriter is idempotent, and its output does not depend on how the input arrives.
pub const AUTHORITY: Target = Target { name: "authority", check, seeds, max_memory: 32 << 20 };

fn check(input: &[u8]) -> bool {
    let sent = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", input].concat();
    let output = rewrite(&sent, usize::MAX);
    assert_eq!(rewrite(&sent, 5), output);

    let Some(output) = output else { return false };
    assert_eq!(rewrite(&output, usize::MAX).as_ref(), Some(&output));
    output != sent
}

fn rewrite(rest: &[u8], size: usize) -> Option<Vec<u8>> {
    let mut output = Vec::new();
    let read = AuthorityRewriter::new(Chunked { rest, size }).read_to_end(&mut output).now_or_never();
    read.expect("the input is always ready").ok().map(|_| output)
}

fn seeds() -> Vec<Vec<u8>> {
    let frame = |kind, flags, payload: &[u8]| {
        [&[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, 1], payload].concat()
    };
    let indexed =
        [frame(1, 4, b"\x83\x41\x06/run/a\x40\x01k\x01v"), frame(0, 1, b"data"), frame(1, 5, b"\xbe\xbf")];
    let continued =
        [frame(4, 0, b""), frame(1, 0x28, b"\x01\0\0\0\0\x09\x3f\x20\x41\0"), frame(9, 4, b"\x82\x60\x7f")];
    vec![indexed.concat(), continued.concat()]
}
