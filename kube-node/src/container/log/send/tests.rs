use std::io::Write;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::*;

fn entries(numbers: std::ops::Range<u32>) -> String {
    numbers.map(|n| format!("2026-01-01T00:00:{n:02}Z stdout F line {n}\n")).collect()
}

fn append(path: &Path, text: &str) {
    let mut file = std::fs::OpenOptions::new().create(true).append(true).open(path).unwrap();
    file.write_all(text.as_bytes()).unwrap();
}

struct LogFollower {
    lines: mpsc::Receiver<Bytes>,
    end: Option<oneshot::Sender<()>>,
    task: JoinHandle<Result<()>>,
}

fn start(path: &Path, query: Query) -> LogFollower {
    let (to, lines) = mpsc::channel(4);
    let (end, ended) = oneshot::channel::<()>();
    let path = path.to_owned();
    let task = tokio::spawn(async move { send(&path, &query, async { _ = ended.await }, to).await });
    LogFollower { lines, end: Some(end), task }
}

impl LogFollower {
    async fn read_until(&mut self, expected: &str) -> String {
        let mut received = String::new();
        while !received.contains(expected) {
            let lines =
                tokio::time::timeout(Duration::from_secs(20), self.lines.recv()).await.unwrap().unwrap();
            received.push_str(std::str::from_utf8(&lines).unwrap());
        }
        received
    }

    async fn finish(mut self) -> String {
        drop(self.end.take());
        let mut received = String::new();
        while let Some(lines) = self.lines.recv().await {
            received.push_str(std::str::from_utf8(&lines).unwrap());
        }
        self.task.await.unwrap().unwrap();
        received
    }
}

async fn read(path: &Path, query: Query) -> String {
    start(path, query).finish().await
}

#[tokio::test]
async fn log_is_read_whole_or_with_tail_and_byte_limit() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("0.log");
    append(&path, &entries(0..10));
    assert_eq!(read(&path, Query::default()).await.lines().count(), 10);
    for (lines, expected) in [(0, ""), (1, "line 9\n"), (2, "line 8\nline 9\n")] {
        assert_eq!(read(&path, Query { tail_lines: Some(lines), ..Query::default() }).await, expected);
    }
    let all = read(&path, Query { tail_lines: Some(100), ..Query::default() }).await;
    assert!(all.starts_with("line 0\n") && all.ends_with("line 9\n"));
    let limited = Query { limit_bytes: Some(9), ..Query::default() };
    assert_eq!(read(&path, limited).await, "line 0\nli");
}

#[tokio::test]
async fn lines_appended_after_open_are_sent_only_with_follow() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("0.log");
    append(&path, &entries(0..3));
    for (follow, expected) in [(false, ["line 2\n", ""]), (true, ["line 2\n", "line 3\n"])] {
        let query = Query { follow, tail_lines: Some(1), ..Query::default() };
        let mut reader = LogReader::open(&path, &query).await.unwrap();
        append(&path, &entries(3..4));
        let mut received = String::new();
        while let LogReadOutcome::Lines(lines) = reader.read().await.unwrap() {
            received.push_str(std::str::from_utf8(&lines).unwrap());
        }
        assert_eq!(received, expected.concat(), "follow: {follow}");
        std::fs::write(&path, entries(0..3)).unwrap();
    }
}

#[tokio::test]
async fn log_tail_works_on_large_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("0.log");
    let long: String = (0..20_000).map(|n| format!("2026-01-01T00:00:00Z stdout F number {n}\n")).collect();
    append(&path, &long);
    let tail = read(&path, Query { tail_lines: Some(3), ..Query::default() }).await;
    assert_eq!(tail, "number 19997\nnumber 19998\nnumber 19999\n");
    assert_eq!(read(&path, Query::default()).await.lines().count(), 20_000);
}

#[tokio::test]
async fn log_follow_continues_across_rotation_until_container_exits() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("0.log");
    append(&path, &entries(0..2));
    let mut follower = start(&path, Query { follow: true, ..Query::default() });
    follower.read_until("line 1\n").await;
    append(&path, &entries(2..3));
    follower.read_until("line 2\n").await;
    append(&path, &entries(3..4));
    std::fs::rename(&path, dir.path().join("0.log.1")).unwrap();
    append(&path, &entries(4..5));
    let received = follower.read_until("line 4\n").await;
    assert!(received.contains("line 3\n"), "{received}");
    append(&path, &entries(5..6));
    assert_eq!(follower.finish().await, "line 5\n", "what was written before the end is sent");
}

#[tokio::test]
async fn missing_log_returns_not_found() {
    let (to, _lines) = mpsc::channel(1);
    let error = send(Path::new("/nowhere/0.log"), &Query::default(), async {}, to).await.unwrap_err();
    assert!(error.is_not_found(), "{error:?}");
}
