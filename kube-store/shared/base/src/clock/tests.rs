use std::cell::Cell;

use super::*;

const HOUR: SignedDuration = SignedDuration::from_hours(1);

thread_local!(static STEP: Cell<SignedDuration> = const { Cell::new(SignedDuration::ZERO) });

#[tokio::test(start_paused = true)]
async fn system_clock_follows_paused_tokio_time() {
    let clock = Clock::system();
    let before = clock.now();
    tokio::time::sleep(HOUR.unsigned_abs()).await;
    assert_eq!(clock.now().duration_since(before), HOUR);
}

#[tokio::test(start_paused = true)]
async fn sleep_until_follows_clock_steps() {
    for (step, waits) in [(HOUR, 3600), (HOUR * -1, 3 * 3600), (HOUR * 5, 60)] {
        STEP.set(SignedDuration::ZERO);
        let clock = Clock::starting_at(Timestamp::UNIX_EPOCH).with_steps(|| STEP.get());
        let set = async {
            tokio::time::sleep(Duration::from_secs(59)).await;
            STEP.set(step);
        };
        tokio::join!(set, clock.sleep_until(Timestamp::UNIX_EPOCH + HOUR * 2));
        assert_eq!((clock.steady().as_second(), clock.now()), (waits, clock.steady() + step));
    }
}
