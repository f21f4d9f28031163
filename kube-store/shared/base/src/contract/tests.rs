use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::oneshot;

use super::suite;

const SHORT: Duration = Duration::from_millis(50);

async fn is_odd(number: &u8) {
    assert!(number % 2 == 1, "{number} is even");
}

async fn hangs<H>(_: &H) {
    pending::<()>().await;
}

#[tokio::test]
#[should_panic(expected = "check is_odd failed: 2 is even\n  rule: numbers are odd")]
async fn suite_failure_names_check_and_rule() {
    suite![is_odd => "numbers are odd"].run(&2).await;
}

#[test]
#[should_panic(expected = r#"no check "is_o" in ["is_odd"]"#)]
fn suite_panics_on_unknown_check_name() {
    let _ = suite![is_odd].skip(&["is_o"]);
}

#[tokio::test]
#[should_panic(expected = "changes that)\n  rule: it answers\nthe remaining checks did not run")]
async fn suite_timeout_states_rule_and_ends_run() {
    suite![hangs => "it answers", is_odd].with_timeout(SHORT).run_each(async || 2).await;
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "check hangs failed: it did not finish within 86400s")]
async fn suite_times_out_on_paused_clock_without_waiting_as_long() {
    suite![hangs].with_timeout(Duration::from_hours(24)).run(&1).await;
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "check spins failed: it did not finish")]
async fn suite_times_out_if_busy_check_stops_paused_clock() {
    async fn spins(_: &u8) {
        loop {
            tokio::task::yield_now().await;
        }
    }
    suite![spins].with_timeout(SHORT).run(&1).await;
}

#[tokio::test(start_paused = true)]
async fn suite_lets_check_wait_for_thread_after_paused_clock_passed_deadline() {
    async fn waits_for_thread(is_done: &AtomicBool) {
        tokio::time::sleep(super::DEFAULT_TIMEOUT + SHORT).await;
        let (sender, answer) = oneshot::channel();
        std::thread::spawn(move || sender.send(true));
        is_done.store(answer.await.unwrap(), Ordering::Relaxed);
    }
    let is_done = AtomicBool::new(false);
    suite![waits_for_thread].run(&is_done).await;
    assert!(is_done.into_inner());
}

#[tokio::test]
#[should_panic(expected = "check cleanup failed: it did not finish")]
async fn suite_cleanup_has_timeout() {
    suite![is_odd].with_cleanup(|number| Box::pin(hangs(number))).with_timeout(SHORT).run(&2).await;
}

#[tokio::test]
#[should_panic(expected = "making the harness of is_odd failed: it did not finish")]
async fn suite_making_harness_has_timeout() {
    suite![is_odd].with_timeout(SHORT).run_each(async || pending().await).await;
}
