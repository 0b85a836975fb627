//! A second Docker Engine with its own images, for tests that transfer images between nodes.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::support::try_docker;

const START_ATTEMPTS_MAX: u32 = 600;

pub struct SeparateEngine {
    pub socket: PathBuf,
    process: Child,
    _folder: tempfile::TempDir,
}

impl SeparateEngine {
    /// Starts an engine whose disk has `disk_megabytes`.
    pub fn start(disk_megabytes: u32) -> SeparateEngine {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().to_path_buf();
        let at = |name: &str| path.join(name);
        std::fs::create_dir(at("data")).unwrap();
        std::fs::write(at("settings.json"), "{}").unwrap();
        let log = std::fs::File::create(at("log")).unwrap();
        // The engine gets its own namespaces, so that the kernel ends all of its processes and mounts together with it.
        let script = format!(
            "mount -t tmpfs -o size={disk_megabytes}m tmpfs \"$0/data\" && exec dockerd --config-file \"$0/settings.json\" \
             --host \"unix://$0/engine.sock\" --data-root \"$0/data\" --exec-root \"$0/exec\" --pidfile \"$0/pid\" \
             --storage-driver vfs --bridge none --iptables=false"
        );
        let process = Command::new("unshare")
            .args([
                "--mount",
                "--net",
                "--pid",
                "--mount-proc",
                "--fork",
                "--kill-child",
                "sh",
                "-c",
                &script,
            ])
            .arg(&path)
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .expect("unshare is installed");
        let mut engine = SeparateEngine { socket: at("engine.sock"), process, _folder: folder };
        let mut failure = String::new();
        for _ in 0..START_ATTEMPTS_MAX {
            match try_docker(&engine.socket, &["version"]) {
                Ok(_) => return engine,
                Err(error) => failure = error,
            }
            if engine.process.try_wait().unwrap().is_some() {
                break;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        let log = std::fs::read_to_string(at("log")).unwrap_or_default();
        panic!("cannot start an engine: {failure}\n{log}")
    }
}

impl Drop for SeparateEngine {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
