//! Sizes in bytes. All units are binary: `50M`, `1g` and `1.5GiB` are valid input, and `23.54GiB` is the output format.

pub use model::size::parse;

/// Formats a size in bytes with a binary unit and at most four significant digits, such as `23.54GiB`, as Docker does.
pub fn show(bytes: i64) -> String {
    const UNITS: [&str; 6] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
    let mut amount = bytes as f64;
    let mut unit = 0;
    while amount >= 1024.0 && unit + 1 < UNITS.len() {
        amount /= 1024.0;
        unit += 1;
    }
    format!("{}{}", four_digits(amount), UNITS[unit])
}

/// Formats a number like Go's `%.4g`: at most four significant digits, without trailing zeros.
fn four_digits(amount: f64) -> String {
    let whole_digits = if amount.abs() < 1.0 { 1 } else { amount.abs().log10() as usize + 1 };
    let text = format!("{amount:.*}", 4_usize.saturating_sub(whole_digits));
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.').to_owned() } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_as_docker_shows_them() {
        #[rustfmt::skip]
        let cases = [
            (0, "0B"), (1000, "1000B"), (1023, "1023B"), (1024, "1KiB"), (1536, "1.5KiB"), (2_097_152_000, "1.953GiB"),
            (25_275_691_008, "23.54GiB"), (i64::MAX, "8192PiB"), (-5, "-5B"),
        ];
        for (bytes, expected) in cases {
            assert_eq!(show(bytes), expected);
        }
    }
}
