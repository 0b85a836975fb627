//! Values that the tests of several pages use.

use std::time::Duration;

use model::object::AccessRole;
use model::time::Timestamp;

use crate::cluster_options::ClusterOptions;
use crate::page::PageContext;

/// Current time in all tests: 2026-12-22T03:00:02Z.
pub const NOW: Timestamp = Timestamp(1_797_908_402_000_000_000);

pub fn context() -> PageContext {
    PageContext {
        cluster: "prod".into(),
        options: ClusterOptions::default(),
        role: AccessRole::Admin,
        now: NOW,
    }
}

/// Returns the time that is `seconds` before `NOW`, in the format of the API.
pub fn ago(seconds: u64) -> String {
    Timestamp(NOW.0 - u64::try_from(Duration::from_secs(seconds).as_nanos()).unwrap()).to_rfc3339()
}

/// Returns the text of the HTML without tags.
pub fn text(html: &str) -> String {
    let parts = html.split('<').map(|part| part.split_once('>').map_or(part, |(_, text)| text));
    parts.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ")
}
