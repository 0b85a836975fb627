//! A real S3 server: SeaweedFS.

use std::fs::{self, File};
use std::net::TcpListener;

use harness::wait::wait_until;
use harness::{require, run};
use serde_json::json;
use tokio::process::{Child, Command};

use super::LATER;

pub const ACCESS_KEY: &str = "swarm-test";
pub const SECRET_KEY: &str = "secret-of-the-bucket";
const PARTS: [&str; 4] = ["master", "volume", "filer", "s3"];

pub struct TestS3Server {
    /// Address of a bucket that accepts writes.
    pub bucket: String,
    /// Each part has a port for HTTP, followed by one for gRPC.
    ports: Vec<u16>,
    server: Child,
}

impl TestS3Server {
    pub async fn start() -> Self {
        require::programs(&["weed"]);
        let folder = run::folder();
        let credentials = json!([{ "accessKey": ACCESS_KEY, "secretKey": SECRET_KEY }]);
        let identity = json!({ "name": "test", "credentials": credentials, "actions": ["Admin", "Read", "Write", "List"] });
        fs::write(folder.join("s3.json"), json!({ "identities": [identity] }).to_string()).unwrap();
        // The server always listens on 127.0.0.1. Neither the kernel nor a cluster assigns the ports in this range.
        let candidates = 21_000 + (std::process::id() % 500) as u16 * 16..30_000;
        let ports: Vec<u16> =
            candidates.filter(|port| TcpListener::bind(("0.0.0.0", *port)).is_ok()).take(8).collect();
        let mut command = Command::new("weed");
        command.args(["server", "-dir=.", "-ip=127.0.0.1", "-master.peers=none", "-master.telemetry=false"]);
        command.args(["-master.volumeSizeLimitMB=64", "-volume.max=100", "-volume.minFreeSpace=1MiB"]);
        command.args([
            "-s3",
            "-s3.config=s3.json",
            "-s3.port.iceberg=0",
            "-s3.localSocket=s3.sock",
            "-filer.localSocket=filer.sock",
        ]);
        for (part, ports) in PARTS.iter().zip(ports.chunks(2)) {
            command.args([format!("-{part}.port={}", ports[0]), format!("-{part}.port.grpc={}", ports[1])]);
        }
        let log = File::create(folder.join("log")).unwrap();
        let server = command
            .current_dir(&folder)
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let started = Self { bucket: format!("http://127.0.0.1:{}/bucket", ports[6]), ports, server };
        // The server responds long before it can store data. After the first object, it stalls again for some seconds.
        let is_writable = async || {
            let _ = started.put("", "").await; // fails if the bucket exists
            started.put("/first", "content").await?;
            started.put("/second", "content").await
        };
        if let Err(error) = wait_until("SeaweedFS stores an object", LATER, is_writable).await {
            panic!("{error}\n{}", fs::read_to_string(folder.join("log")).unwrap());
        }
        started
    }

    async fn put(&self, path: &str, content: &str) -> Result<(), String> {
        let mut curl = Command::new("curl");
        curl.args([
            "-fsS",
            "-m",
            "30",
            "--noproxy",
            "*",
            "-X",
            "PUT",
            "-H",
            "x-amz-content-sha256: UNSIGNED-PAYLOAD",
        ]);
        curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", &format!("{ACCESS_KEY}:{SECRET_KEY}")]);
        curl.args((!content.is_empty()).then_some(["--data", content]).into_iter().flatten());
        let output = curl.arg(format!("{}{path}", self.bucket)).kill_on_drop(true).output().await.unwrap();
        output.status.success().then_some(()).ok_or_else(|| String::from_utf8_lossy(&output.stderr).into())
    }
}

impl Drop for TestS3Server {
    fn drop(&mut self) {
        let _ = self.server.start_kill();
        // No option changes the place of these sockets.
        for (part, ports) in PARTS.iter().zip(self.ports.chunks(2)) {
            let _ = fs::remove_file(format!("/tmp/seaweedfs-{part}-grpc-{}.sock", ports[1]));
        }
    }
}
