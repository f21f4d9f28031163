//! A backend that responds immediately, and closed-loop clients that send the next request on each response.

use std::io::{Error, Read, Result, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

use super::ADDRESS;

/// The number of client connections.
const CLIENTS: usize = 16;
const REQUEST: &[u8] = b"GET /path HTTP/1.1\r\nhost: a.test\r\nuser-agent: bench\r\naccept: */*\r\n\r\n";
const RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-type: text/plain\r\ncontent-length: 5\r\n\r\nhello";

/// Starts a backend that answers every request with a few bytes and never stops.
pub(super) fn serve() -> Result<SocketAddr> {
    let listener = TcpListener::bind(SocketAddr::from((ADDRESS, 0)))?;
    let address = listener.local_addr()?;
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            // The thread exits when the peer disconnects.
            std::thread::spawn(move || serve_connection(stream));
        }
    });
    Ok(address)
}

fn serve_connection(mut stream: TcpStream) -> Result<()> {
    stream.set_nodelay(true)?;
    while read_until(&mut stream, b"\r\n\r\n")? {
        stream.write_all(RESPONSE)?;
    }
    Ok(())
}

/// Reads one message ending in `end`. Returns false at the end of the stream.
fn read_until(stream: &mut TcpStream, end: &[u8]) -> Result<bool> {
    let (mut buffer, mut length) = ([0; 4096], 0);
    loop {
        match stream.read(&mut buffer[length..])? {
            0 => return Ok(false),
            more => length += more,
        }
        if buffer[..length].ends_with(end) {
            return Ok(true);
        }
    }
}

/// Sends `requests` requests and checks each response.
pub(super) fn send_requests(address: SocketAddr, requests: usize) -> Result<()> {
    let clients: Vec<_> =
        (0..CLIENTS).map(|_| std::thread::spawn(move || run_client(address, requests / CLIENTS))).collect();
    clients.into_iter().try_for_each(|client| client.join().map_err(|_| Error::other("a client panicked"))?)
}

fn run_client(address: SocketAddr, requests: usize) -> Result<()> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    for _ in 0..requests {
        stream.write_all(REQUEST)?;
        if !read_until(&mut stream, b"\r\n\r\nhello")? {
            return Err(Error::other("the proxy closed a connection"));
        }
    }
    Ok(())
}
