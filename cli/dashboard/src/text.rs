//! Numbers, sizes and durations as short texts.

use std::time::Duration;

use model::time::Timestamp;

/// Formats a duration as a whole number with one unit: `40 s`, `12 min`, `6 d`.
pub fn duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        7200..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} d", seconds / 86_400),
    }
}

/// Formats the time since `start`, a time in the format of the API. Returns an empty text if `start` is not a time.
pub fn age(start: &str, now: Timestamp) -> String {
    Timestamp::from_rfc3339(start).map(|start| duration(now.since(start))).unwrap_or_default()
}

/// Formats a size with two significant digits, or as a whole number: `2.2 GiB`, `181 MiB`.
pub fn bytes(bytes: u64) -> String {
    const UNITS: [&str; 6] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
    let mut value = bytes as f64;
    let mut unit = 0;
    while value >= 1000.0 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    let digits = usize::from(unit > 0 && value < 10.0);
    format!("{value:.digits$} {}", UNITS[unit])
}

/// Formats a count with its noun: `1 task`, `4 tasks`.
pub fn count(count: u64, noun: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {noun}{plural}")
}

/// Formats a number briefly: `0.3`, `2.0`, `552`, `2.1 k`. A number below 10 always has one decimal place.
pub fn amount(value: f64) -> String {
    match value {
        ..9.95 => format!("{value:.1}"),
        ..999.5 => format!("{value:.0}"),
        ..9_950.0 => format!("{:.1} k", value / 1e3),
        ..999_500.0 => format!("{:.0} k", value / 1e3),
        _ => format!("{:.1} M", value / 1e6),
    }
}

/// Formats a number like `amount`, but omits the decimal place `.0`: `2` instead of `2.0`.
pub fn rate(value: f64) -> String {
    let text = amount(value);
    text.strip_suffix(".0").map_or(text.clone(), Into::into)
}

/// Returns the text of a value, or a dash if the value is unknown.
pub fn or_dash(text: Option<String>) -> String {
    text.unwrap_or_else(|| "–".into())
}

/// Converts the first letter of a text to upper case.
pub fn capitalized(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().map(|first| first.to_uppercase().chain(chars).collect()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_and_sizes_have_one_unit() {
        #[rustfmt::skip]
        let durations = [(0, "0 s"), (119, "119 s"), (120, "2 min"), (7_199, "119 min"), (7_200, "2 h"), (172_800, "2 d")];
        for (seconds, expected) in durations {
            assert_eq!(duration(Duration::from_secs(seconds)), expected);
        }
        #[rustfmt::skip]
        let sizes = [(0, "0 B"), (999, "999 B"), (1_000, "1.0 KiB"), (190 << 20, "190 MiB"), (2_362_232_013, "2.2 GiB"), (u64::MAX, "16384 PiB")];
        for (size, expected) in sizes {
            assert_eq!(bytes(size), expected);
        }
    }

    #[test]
    fn amounts_have_at_most_one_decimal_place() {
        #[rustfmt::skip]
        let cases = [(0.0, "0.0", "0"), (0.34, "0.3", "0.3"), (9.94, "9.9", "9.9"), (9.96, "10", "10"), (552.4, "552", "552"),
            (999.6, "1.0 k", "1.0 k"), (2_140.0, "2.1 k", "2.1 k"), (96_000.0, "96 k", "96 k"), (3_200_000.0, "3.2 M", "3.2 M")];
        for (value, expected, expected_rate) in cases {
            assert_eq!((amount(value), rate(value)), (expected.into(), expected_rate.into()));
        }
    }
}
