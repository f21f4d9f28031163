//! Runs the changelog's command that lists the Ingresses, routes and Services which an upgrade closes or redirects.
//! Delete this file and its tests once that upgrade is released.

use std::collections::BTreeSet;
use std::io::Write;
use std::process::{Command, Stdio};

const CHANGELOG: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/changelog.md");
const KUBECTL: &str = r#"kubectl() { if [ "$1" = get ]; then cat; fi; }"#;

/// Returns the lines that the command prints if `kubectl get` answers with the JSON `list`. Needs `jq`.
///
/// # Panics
/// Panics if the changelog lacks the command, or if it fails.
pub fn affected_objects(list: &str) -> BTreeSet<String> {
    let page = std::fs::read_to_string(CHANGELOG).expect("the changelog is in the repository");
    let (_, section) = page.split_once("### Ingresses and load balancers").expect("the section exists");
    let (_, block) = section.split_once("```sh\n").expect("the section has a command");
    let (command, _) = block.split_once("```").expect("the block ends");

    let mut shell = Command::new("sh");
    shell.arg("-ec").arg(format!("{KUBECTL}\n{command}")).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = shell.spawn().expect("sh starts");
    // jq prints nothing before it has read the whole list, so this cannot fill both pipes.
    child.stdin.take().expect("stdin is piped").write_all(list.as_bytes()).expect("jq reads its input");

    let output = child.wait_with_output().expect("sh was started");
    assert!(output.status.success(), "the changelog's command failed");
    String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()
}

/// Returns the string literals in Rust source that could be part of an annotation. A test that tries them all also
/// covers a rule that is added later, whether to a table or to a `match`.
pub fn annotation_words(source: &str) -> BTreeSet<&str> {
    let is_word =
        |text: &&str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-./".contains(&byte));
    source.split('"').filter(is_word).map(|word| word.trim_prefix('/')).collect()
}
