//! Waits for a state with a deadline. Tests never wait for a fixed time, and never for a change that they could miss.

use std::time::Duration;

use model::time::Clock;
use system::clock::SystemClock;

/// Shortest and longest pause between two checks. The pause grows, so that fast changes are noticed quickly, and slow
/// ones do not cost much processor time.
const CHECK_PAUSE: [Duration; 2] = [Duration::from_millis(20), Duration::from_millis(200)];

/// Calls `probe` until it returns a value. With `Err`, `probe` describes the current state. If the deadline passes, the
/// error contains the last description.
pub async fn wait_until<T>(
    what: &str,
    deadline: Duration,
    mut probe: impl AsyncFnMut() -> Result<T, String>,
) -> anyhow::Result<T> {
    let start = SystemClock.monotonic();
    let mut seen = String::from("none, because the first check did not finish");
    let mut pause = CHECK_PAUSE[0];
    loop {
        let left = deadline.saturating_sub(SystemClock.monotonic().since(start));
        match tokio::time::timeout(left, probe()).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(now)) => seen = now,
            Err(_) => {}
        }
        if SystemClock.monotonic().since(start) >= deadline {
            anyhow::bail!("not met within {deadline:?}: {what}; last state: {seen}");
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 5 / 4).min(CHECK_PAUSE[1]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn wait_returns_the_value_or_the_last_state() {
        let mut looks = 0;
        let third = async || {
            looks += 1;
            if looks == 3 { Ok(looks) } else { Err(format!("look {looks}")) }
        };
        assert_eq!(wait_until("three", Duration::from_secs(9), third).await.unwrap(), 3);

        let never = async || Err::<(), _>("two nodes".into());
        let error =
            wait_until("three nodes", Duration::from_millis(200), never).await.unwrap_err().to_string();
        assert!(error.contains("three nodes") && error.contains("two nodes"), "{error}");

        let stuck = async || std::future::pending::<Result<(), String>>().await;
        wait_until("an answer", Duration::from_millis(200), stuck).await.unwrap_err();
    }
}
