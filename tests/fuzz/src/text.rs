//! Fuzz target for text that users type or paste: IDs, join tokens and schedules. A parsed ID or token must result
//! in the same text, and the times of a schedule must increase.

use model::identity::JoinToken;
use model::identity::token::tokens_match;
use model::object::schedule::CronSchedule;
use model::object::{ClusterId, NodeId};
use model::time::Timestamp;

/// 2027-10-31T00:30:00Z, half an hour before daylight saving time ends in Europe.
const BEFORE_CLOCK_CHANGE: Timestamp = Timestamp(1_824_942_600_000_000_000);

pub fn run(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    if let Ok(node) = text.parse::<NodeId>() {
        assert_eq!(node.to_string(), text);
    }
    let _ = text.parse::<ClusterId>();
    if let Ok(token) = JoinToken::parse(text) {
        assert!(tokens_match(token.to_secret().reveal(), text));
        token.is_for("root");
    }
    if let Ok(schedule) = text.parse::<CronSchedule>() {
        for time in [Timestamp(0), BEFORE_CLOCK_CHANGE, Timestamp(u64::MAX)] {
            let Some(next) = schedule.next_after(time) else { continue };
            assert!(next > time);
            assert_eq!(schedule.last_between(time, next), Some(next));
        }
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let token = "SWMTKN-1-6dp5qcb22im238nr3wvp0ic7q99w035jmy2iw7i6n43d37jtof-0123456789abcdefghijklmno";
    let schedules =
        ["CRON_TZ=Europe/Berlin */15 2,3 * * SUN", "0 30 * L JAN-MAR 5#2", "@every 1h30m", "@daily"];
    let others = [token.into(), NodeId(1 << 127).to_string().into(), "not one of them".into()];
    others.into_iter().chain(schedules.map(Vec::from)).collect()
}
