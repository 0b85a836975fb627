//! Wall clock that a test can set while a daemon runs. libfaketime is loaded before the C library and reads the offset
//! from a file.
//!
//! Only the wall clock changes. The monotonic clock, which measures durations, is not affected, as on a real machine.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use crate::node::NodeOptions;
use crate::run;

pub struct WallClock {
    file: PathBuf,
    library: &'static Path,
}

/// Creates a wall clock that shows the correct time.
pub fn wall_clock() -> WallClock {
    let library = library().expect("this test needs libfaketime: run .ci/dependencies.sh");
    let clock = WallClock { file: run::folder().join("offset"), library };
    clock.set(0).expect("write the offset file");
    clock
}

impl WallClock {
    /// Configures a daemon to use this wall clock.
    pub fn apply_to(&self, options: NodeOptions) -> NodeOptions {
        options
            .with_environment("LD_PRELOAD", &self.library.to_string_lossy())
            .with_environment("FAKETIME_TIMESTAMP_FILE", &self.file.to_string_lossy())
            .with_environment("FAKETIME_DONT_FAKE_MONOTONIC", "1")
            .with_environment("FAKETIME_DONT_RESET", "1")
            // Cache the file for a second. Without a cache, libfaketime would read the file for each access to the
            // clock, which takes more time than everything else that the daemon does.
            .with_environment("FAKETIME_CACHE_DURATION", "1")
            .with_environment("NO_FAKE_STAT", "1")
    }

    /// Sets the difference to the machine's clock in seconds. A running daemon sees the change within a second.
    pub fn set(&self, seconds: i64) -> anyhow::Result<()> {
        // Replace the file atomically, because daemons can read it at any time.
        let next = self.file.with_extension("next");
        std::fs::write(&next, format!("{seconds:+}\n"))?;
        Ok(std::fs::rename(&next, &self.file)?)
    }
}

fn library() -> Option<&'static Path> {
    static LIBRARY: OnceLock<Option<PathBuf>> = OnceLock::new();
    LIBRARY
        .get_or_init(|| {
            let places = std::fs::read_dir("/usr/lib").ok()?.flatten();
            let mut found = places.map(|place| place.path().join("faketime/libfaketimeMT.so.1"));
            found.find(|path| path.exists())
        })
        .as_deref()
}
