//! The format of a line in the audit log: a JSON object that ends with a checksum of this line and the previous one.
//! Pure.
//!
//! The checksum reveals changed, truncated and removed lines. It does not protect against an attacker who can write the
//! file and recomputes all following checksums.

use aws_lc_rs::digest::{Context, SHA256};
use model::engine_api::access::AuditRecord;

/// Length of a checksum in hexadecimal digits.
const CHECK_DIGITS: usize = 32;
const MEMBER: &str = ",\"Check\":\"";
const END: &str = "\"}";

/// Checksum of a line. The first line of the log uses the empty default as the checksum of its predecessor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LineChecksum(String);

/// Why a line of the audit log is not trustworthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineFault {
    /// The line of the audit log cannot be parsed, because it was truncated or changed.
    Damaged,
    /// The checksum of the line is wrong: the line itself was changed, or lines before it were changed or removed.
    Gap,
}

/// Formats a record as a line with its checksum. `before` is the checksum of the previous line.
pub fn format_line(record: &AuditRecord, before: &LineChecksum) -> (String, LineChecksum) {
    let json = serde_json::to_string(record).unwrap_or_else(|_| "{}".into());
    let body = json.strip_suffix('}').unwrap_or(&json);
    let check = checksum(body, before);
    (format!("{body}{MEMBER}{}{END}", check.0), check)
}

/// Parses a line and verifies its checksum. `before` is the checksum of the previous line. If the checksum is wrong,
/// returns the record together with `LineFault::Gap`.
pub fn parse_line(
    line: &str,
    before: &LineChecksum,
) -> (Option<(AuditRecord, LineChecksum)>, Option<LineFault>) {
    let Some((body, check)) = split(line) else { return (None, Some(LineFault::Damaged)) };
    let Ok(record) = serde_json::from_str(&format!("{body}}}")) else {
        return (None, Some(LineFault::Damaged));
    };
    let fault = (checksum(body, before) != check).then_some(LineFault::Gap);
    (Some((record, check)), fault)
}

/// Returns the checksum at the end of a line without verifying it.
pub fn check_of(line: &str) -> Option<LineChecksum> {
    split(line).map(|(_, check)| check)
}

fn split(line: &str) -> Option<(&str, LineChecksum)> {
    let rest = line.strip_suffix(END)?;
    let at = rest.len().checked_sub(CHECK_DIGITS)?;
    let body = rest.get(..at)?;
    let check = rest.get(at..)?;
    let good = check.bytes().all(|byte| byte.is_ascii_hexdigit());
    good.then_some((body.strip_suffix(MEMBER)?, LineChecksum(check.into())))
}

fn checksum(body: &str, before: &LineChecksum) -> LineChecksum {
    let mut hash = Context::new(&SHA256);
    [&before.0, "\n", body].iter().for_each(|part| hash.update(part.as_bytes()));
    let start = u128::from_be_bytes(*hash.finish().as_ref().first_chunk().expect("the hash is longer"));
    LineChecksum(format!("{start:0CHECK_DIGITS$x}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn record(id: &str) -> AuditRecord {
        AuditRecord { id: id.into(), path: "/services/create".into(), status: 201, ..AuditRecord::default() }
    }

    #[test]
    fn removed_line_is_detected() {
        let (first, check) = format_line(&record("1"), &LineChecksum::default());
        let (second, _) = format_line(&record("2"), &check);
        assert!(serde_json::from_str::<serde_json::Value>(&second).is_ok(), "a line is JSON: {second}");
        assert_eq!(parse_line(&first, &LineChecksum::default()), (Some((record("1"), check.clone())), None));
        let (read_second, fault) = parse_line(&second, &check);
        assert_eq!((read_second.map(|(record, _)| record), fault), (Some(record("2")), None));
        // Parse the second line without the checksum of the first line, as if the first line had been removed from the
        // log. The parser must report a gap.
        assert_eq!(parse_line(&second, &LineChecksum::default()).1, Some(LineFault::Gap));
    }

    #[test]
    fn every_changed_byte_shows() {
        let (whole, _) = format_line(&record("1"), &LineChecksum::default());
        for at in 0..whole.len() {
            let mut bytes = whole.clone().into_bytes();
            bytes[at] ^= 0x01;
            let Ok(changed) = String::from_utf8(bytes) else { continue };
            assert!(parse_line(&changed, &LineChecksum::default()).1.is_some(), "byte {at}: {changed}");
            assert!(
                parse_line(&whole[..at], &LineChecksum::default()).1 == Some(LineFault::Damaged),
                "cut at {at}"
            );
        }
    }

    proptest! {
        #[test]
        fn no_text_panics(text in ".{0,200}") {
            let _ = parse_line(&text, &LineChecksum::default());
            let _ = parse_line(&format!("{text}{MEMBER}{}{END}", "a".repeat(32)), &LineChecksum::default());
        }
    }
}
