//! Parses the times in the query parameters `since` and `until`, in the formats of Docker's clients.

use model::time::{Clock, Timestamp};
use system::clock::SystemClock;

use crate::http::error::ApiError;
use crate::http::request::shortened;

/// Parses a time: seconds since 1970 with up to nine decimals, or RFC 3339. Returns `None` for an empty text. `name` is
/// the query parameter, for the error message.
pub(crate) fn parse_time(name: &str, text: &str) -> Result<Option<Timestamp>, ApiError> {
    if text.is_empty() {
        return Ok(None);
    }
    let moment = seconds(text).or_else(|| Timestamp::from_rfc3339(text));
    moment.map(Some).ok_or_else(|| {
        ApiError::invalid(format!("invalid value for {name}: {:?} is not a time", shortened(text)))
    })
}

/// Parses the parameter `until` of a log request. As in Docker, `0` means that the log has no end time: SDKs send it if
/// the user has not set one.
pub(crate) fn parse_log_end(text: &str) -> Result<Option<Timestamp>, ApiError> {
    Ok(parse_time("until", text)?.filter(|end| *end > Timestamp::default()))
}

/// Parses a number of seconds since 1970, such as `1.5`. Negative numbers become 0.
fn seconds(text: &str) -> Option<Timestamp> {
    let (sign, number) = match text.strip_prefix('-') {
        Some(number) => (-1, number),
        None => (1, text),
    };
    let (whole, part) = number.split_once('.').unwrap_or((number, ""));
    let digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    if whole.is_empty() || !digits(whole) || !digits(part) || part.len() > 9 {
        return None;
    }
    let nanoseconds: u64 = format!("{part:0<9}").parse().ok()?;
    let seconds: u64 = whole.parse().ok()?;
    let moment = seconds.saturating_mul(1_000_000_000).saturating_add(nanoseconds);
    Some(if sign < 0 { Timestamp::default() } else { Timestamp(moment) })
}

/// Waits until the time `moment`. Without a time, waits forever.
pub(crate) async fn wait_until_time(moment: Option<Timestamp>) {
    match moment {
        Some(moment) => tokio::time::sleep(moment.since(SystemClock.now())).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zero_means_that_a_log_has_no_end() {
        for (text, expected) in
            [("", None), ("0", None), ("0.0", None), ("2", Some(Timestamp(2_000_000_000)))]
        {
            assert_eq!(parse_log_end(text).map_err(drop), Ok(expected), "{text}");
        }
    }

    #[test]
    fn times_are_seconds_or_rfc3339() {
        #[rustfmt::skip]
        let cases = [
            ("",                     Ok(None)),
            ("0",                    Ok(Some(Timestamp(0)))),
            ("1795161600",           Ok(Some(Timestamp(1_795_161_600_000_000_000)))),
            ("1795161600.5",         Ok(Some(Timestamp(1_795_161_600_500_000_000)))),
            ("1795161600.000000001", Ok(Some(Timestamp(1_795_161_600_000_000_001)))),
            ("-62135596800",         Ok(Some(Timestamp(0)))),
            ("2026-11-20T08:00:00Z", Ok(Some(Timestamp(1_795_161_600_000_000_000)))),
            ("99999999999999999999", Err(())),
            ("yesterday",            Err(())),
            ("1.2.3",                Err(())),
        ];
        for (text, expected) in cases {
            assert_eq!(parse_time("since", text).map_err(drop), expected, "{text}");
        }
    }
}
