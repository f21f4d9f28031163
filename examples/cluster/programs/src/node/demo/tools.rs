//! Minimal command-line tools for the demo image, such as `ls`, `env` and `date`.

use std::io::{self, ErrorKind, Write};
use std::time::Duration;

use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use crate::output::stdio;

const GET_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn print_line(line: &str) {
    print(&format!("{line}\n"));
}

/// Exits if the text cannot be written. These tools change nothing, and `tick` would never end by itself.
fn print(text: &str) {
    let mut stdout = io::stdout();
    match stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()) {
        Ok(()) => {}
        Err(error) if error.kind() == ErrorKind::BrokenPipe => std::process::exit(0),
        Err(error) => {
            print_error(&format!("cannot write to standard output: {error}"));
            std::process::exit(1);
        }
    }
}

pub(super) fn print_error(line: &str) {
    stdio::eprint_line(line);
}

pub(super) fn env(_: &[String]) -> i32 {
    for (key, value) in std::env::vars_os() {
        print_line(&format!("{}={}", key.display(), value.display()));
    }
    0
}

pub(super) fn date(_: &[String]) -> i32 {
    print_line(&now());
    0
}

/// Prints a numbered line every second (or every `tick SECONDS`), for trying `kubectl logs -f`.
pub(super) fn tick(arguments: &[String]) -> i32 {
    let seconds: f64 = arguments.get(1).and_then(|text| text.parse().ok()).unwrap_or(1.0);
    let interval = Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX);

    let ticking = async {
        for count in 1..=u64::MAX {
            print_line(&format!("tick {count} {}", now()));
            tokio::time::sleep(interval).await;
        }
    };
    if super::block_on(ticking).is_ok() { 0 } else { 1 }
}

/// Lists the given directories, or the current one. Options are ignored.
pub(super) fn ls(arguments: &[String]) -> i32 {
    let mut code = 0;
    for path in paths_to_list(arguments) {
        match std::fs::read_dir(path) {
            Ok(entries) => {
                let mut names: Vec<_> =
                    entries.flatten().map(|entry| entry.file_name().display().to_string()).collect();
                names.sort();
                for name in &names {
                    print_line(name);
                }
            }
            Err(error) if error.kind() == ErrorKind::NotADirectory => print_line(path),
            Err(error) => {
                print_error(&format!("ls: {path}: {error}"));
                code = 1;
            }
        }
    }
    code
}

fn paths_to_list(arguments: &[String]) -> Vec<&str> {
    let operands = arguments.iter().skip(1).filter(|argument| !argument.starts_with('-'));
    let paths: Vec<&str> = operands.map(String::as_str).collect();
    if paths.is_empty() { vec!["."] } else { paths }
}

/// Fetches an `http` URL and prints the response body, as in `get http://web/`.
pub(super) fn get(arguments: &[String]) -> i32 {
    let Some(url) = arguments.get(1) else {
        print_error("usage: get http://HOST[:PORT]/PATH");
        return 2;
    };

    match fetch_with_timeout(url) {
        Ok(body) => {
            print(&body);
            0
        }
        Err(error) => {
            print_error(&format!("get: {url}: {error}"));
            1
        }
    }
}

fn fetch_with_timeout(url: &str) -> Result<String, Box<dyn std::error::Error>> {
    match super::block_on(async { tokio::time::timeout(GET_TIMEOUT, fetch(url)).await })? {
        Ok(fetched) => fetched,
        Err(_elapsed) => Err("timed out".into()),
    }
}

async fn fetch(url: &str) -> Result<String, Box<dyn std::error::Error>> {
    let url = if url.contains("://") { url.to_owned() } else { format!("http://{url}/") };
    let uri: http::Uri = url.parse()?;
    let authority = uri.authority().ok_or("no host")?;

    // Only in a URL is an IPv6 address in brackets.
    let host = authority.host().trim_matches(['[', ']']);
    let port = authority.port_u16().unwrap_or(80);
    let stream = TcpStream::connect((host, port)).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::task::spawn_local(connection);

    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let request = http::Request::get(path).header("host", authority.as_str()).body(String::new())?;
    let body = sender.send_request(request).await?.into_body().collect().await?.to_bytes();
    Ok(String::from_utf8_lossy(&body).into_owned())
}

fn now() -> String {
    jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ls_with_only_options_lists_the_current_directory() {
        assert_eq!(paths_to_list(&["ls".into(), "-l".into()]), ["."]);
        assert_eq!(paths_to_list(&["ls".into(), "-l".into(), "/etc".into()]), ["/etc"]);
    }
}
