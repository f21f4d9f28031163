//! Tests for list responses that are read in chunks.

use futures::StreamExt;

use super::*;
use crate::decode;
use crate::list_body::{CHUNK_BYTES, ListBody, ListChunk};

/// Builds pods of 900 KB, whose characters of three bytes straddle the ends of chunks.
fn large_pods(count: usize) -> Vec<Value> {
    Vec::from_fn(count, |number| {
        let mut pod = pod(&number.to_string(), "1");
        pod["metadata"]["annotations"] = json!({"note": "€".repeat(300_000)});
        pod
    })
}

async fn first_events(script: Vec<ScriptedResponse>, count: usize) -> Vec<String> {
    let events = source(script).0.events(decode::<Pod>).map(describe_event).take(count);
    tokio::time::timeout(std::time::Duration::from_secs(60), events.collect()).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn large_list_is_read_in_bounded_chunks() {
    let (_, text) = list("5", "", &large_pods(12));
    let mut body = ListBody { stream: Box::pin(futures::io::Cursor::new(text)), buffer: Vec::new() };

    let mut chunks = 0;
    while let ListChunk::Partial { text, rest, .. } = body.next_chunk().await.unwrap() {
        assert!((text.len() + rest.buffer.len()) as u64 <= 2 * CHUNK_BYTES);
        chunks += 1;
        body = rest;
    }
    assert_eq!(chunks, 5);
}

#[tokio::test(start_paused = true)]
async fn large_list_yields_every_object_once_wherever_its_metadata_is() {
    let items = json!(large_pods(6));
    let metadata = r#""metadata":{"resourceVersion":"5","continue":"more"}"#;
    for text in [format!(r#"{{{metadata},"items":{items}}}"#), format!(r#"{{"items":{items},{metadata}}}"#)] {
        let events = first_events(vec![(200, text), list("5", "", &[pod("z", "2")])], 9).await;
        let expected = ["begun", "+ns/0", "+ns/1", "+ns/2", "+ns/3", "+ns/4", "+ns/5", "+ns/z", "listed 5"];
        assert_eq!(events, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn large_list_that_breaks_off_starts_again() {
    let (_, mut text) = list("5", "", &large_pods(3));
    text.truncate(text.floor_char_boundary(2_500_000));
    let events = first_events(vec![(200, text), list("9", "", &[pod("z", "8")])], 5).await;
    assert_eq!(events, ["begun", "+ns/0", "begun", "+ns/z", "listed 9"]);
}
