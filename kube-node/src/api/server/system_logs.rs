//! The `/logs/` endpoint, which serves the node's system log directory read-only, and queries of the journal.

mod journal;
mod query;

use std::fmt::Write;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use futures::{StreamExt, stream::BoxStream};
use http::header::{CONTENT_TYPE, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use http::{Response, StatusCode};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use rustix::fs::{Mode, OFlags};
use tokio::io::AsyncRead;
use tokio_util::io::ReaderStream;

use self::query::{LogQuery, LogSource};
use super::{Body, text};
use crate::{Config, Error, Result, host::blocking::blocking};

/// The maximum number of entries in a directory listing.
const MAX_LISTING_ENTRIES: usize = 10_000;

const PLAIN_TEXT: &str = "text/plain; charset=utf-8";

type Chunks = BoxStream<'static, Bytes>;

enum LogDirEntry {
    File(File),
    Listing(String),
}

pub(super) async fn handle(
    config: &Config,
    path: &str,
    parameters: &[(String, String)],
) -> Result<Response<Body>> {
    let Some(root) = &config.system_log_dir else { return Ok(super::not_found()) };
    if !config.system_log_query {
        return serve_path(root, path).await;
    }

    let query = LogQuery::parse(parameters)?;
    match query.source() {
        Err(error) => Ok(text(StatusCode::NOT_ACCEPTABLE, &error.to_string())),
        Ok(LogSource::RequestPath) => serve_path(root, path).await,
        Ok(LogSource::File(file)) => serve_path(root, file).await,
        Ok(LogSource::Services(services)) => {
            let logs = journal::service_logs(Path::new("journalctl"), root, services, &query).await;
            Ok(respond(PLAIN_TEXT, logs))
        }
    }
}

async fn serve_path(root: &Path, path: &str) -> Result<Response<Body>> {
    Ok(match open(root, path).await? {
        LogDirEntry::Listing(page) => respond("text/html; charset=utf-8", one_chunk(page)),
        LogDirEntry::File(file) => respond(PLAIN_TEXT, read_chunks(tokio::fs::File::from_std(file))),
    })
}

async fn open(root: &Path, path: &str) -> Result<LogDirEntry> {
    let root = root.to_owned();
    let path = path.to_owned();
    blocking(move || open_beneath(&root, &path).map_err(|_| Error::not_found("log", path))).await
}

fn respond(content_type: &'static str, chunks: Chunks) -> Response<Body> {
    let mut response =
        Response::new(StreamBody::new(chunks.map(|data| Ok(Frame::data(data)))).boxed_unsync());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

fn one_chunk(text: String) -> Chunks {
    futures::stream::iter([Bytes::from(text)]).boxed()
}

/// Reads until the end or the first error.
fn read_chunks(reader: impl AsyncRead + Send + 'static) -> Chunks {
    ReaderStream::new(reader).scan((), |(), chunk| std::future::ready(chunk.ok())).boxed()
}

/// Opens `path` under `root`. Pods that mount the directory can plant symlinks in it, so the check uses the
/// real location of the opened file.
fn open_beneath(root: &Path, path: &str) -> io::Result<LogDirEntry> {
    let requested = root.join(path.trim_start_matches('/'));
    let handle = File::from(rustix::fs::open(
        &requested,
        kube_node_host::sys::O_PATH | OFlags::CLOEXEC,
        Mode::empty(),
    )?);

    // The descriptor's path keeps naming the checked file, even if a symlink is swapped in meanwhile.
    let opened = PathBuf::from(format!("/proc/self/fd/{}", handle.as_raw_fd()));
    if !opened.read_link()?.starts_with(root.canonicalize()?) {
        return Err(ErrorKind::NotFound.into());
    }

    let metadata = handle.metadata()?;
    if metadata.is_file() {
        File::open(opened).map(LogDirEntry::File)
    } else if metadata.is_dir() {
        listing(&opened).map(LogDirEntry::Listing)
    } else {
        Err(ErrorKind::NotFound.into())
    }
}

/// Renders a directory as an HTML page of links.
fn listing(dir: &Path) -> io::Result<String> {
    let mut names = Vec::new();
    for entry in dir.read_dir()?.flatten().take(MAX_LISTING_ENTRIES) {
        let slash = if entry.file_type().is_ok_and(|kind| kind.is_dir()) { "/" } else { "" };
        names.push(format!("{}{slash}", entry.file_name().display()));
    }
    names.sort();

    let mut page = "<!doctype html>\n<pre>\n".to_owned();
    for name in names {
        let link = escaped(&name, |byte| format!("%{byte:02X}"));
        let label = escaped(&name, |byte| format!("&#{byte};"));
        // Writing to a `String` cannot fail.
        let _ = writeln!(page, "<a href=\"{link}\">{label}</a>");
    }
    Ok(page + "</pre>\n")
}

/// Applies `escape` to each ASCII character that may have a meaning in a URL or in HTML.
fn escaped(name: &str, escape: fn(u32) -> String) -> String {
    let mut escaped = String::new();
    for c in name.chars() {
        if !c.is_ascii() || c.is_ascii_alphanumeric() || "-_./".contains(c) {
            escaped.push(c);
        } else {
            escaped.push_str(&escape(c.into()));
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[tokio::test]
    async fn log_query_is_served_only_if_enabled() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("a.log"), "said").unwrap();
        for (system_log_query, file, status, start) in
            [(true, "/a.log", 200, "said"), (false, "/a.log", 200, "<!doctype"), (true, "a;b", 406, "query")]
        {
            let config =
                Config { system_log_dir: Some(dir.path().into()), system_log_query, ..Config::default() };
            let response = handle(&config, "", &[("query".into(), file.into())]).await.unwrap();
            assert_eq!(response.status(), status);
            assert!(response.into_body().collect().await.unwrap().to_bytes().starts_with(start.as_bytes()));
        }
    }

    #[tokio::test]
    async fn system_logs_serve_nothing_outside_log_dir() {
        let dir = tempfile::tempdir().unwrap();
        let logs = dir.path().join("log");
        let secret = dir.path().join("secret");
        std::fs::create_dir_all(logs.join("pods")).unwrap();
        std::fs::write(logs.join("pods/<a>.log"), "said").unwrap();
        std::fs::write(&secret, "secret").unwrap();
        symlink(logs.join("pods/<a>.log"), logs.join("inside")).unwrap();
        symlink(&secret, logs.join("outside")).unwrap();
        rustix::fs::mkfifoat(rustix::fs::CWD, logs.join("fifo"), Mode::RWXU).unwrap();
        let get = async |path: &str| {
            let body = serve_path(&logs, path).await.ok()?.into_body().collect().await.unwrap().to_bytes();
            String::from_utf8(body.to_vec()).ok()
        };
        assert_eq!(get("inside").await.as_deref(), Some("said"));
        assert!(get("pods/").await.unwrap().contains("<a href=\"%3Ca%3E.log\">&#60;a&#62;.log</a>"));
        for path in ["outside", "../secret", "pods/../../secret", secret.to_str().unwrap(), "fifo", "none"] {
            assert_eq!(get(path).await, None, "{path}");
        }
    }
}
