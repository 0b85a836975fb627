//! Runs the entry programs in `deploy/` against a stand-in for the API of each provider.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::process::Command;
use std::sync::mpsc;

use harness::{require, run};

const TOKEN: &str = "token-of-the-provider";

/// Runs a program, and responds to its requests in order. Returns whether it has succeeded, and its requests.
fn call(name: &str, arguments: &[&str], responses: &'static [(u16, &str)]) -> (bool, Vec<String>) {
    let (folder, listener) = (run::folder(), TcpListener::bind("127.0.0.1:0").unwrap());
    let program = folder.join(name);
    fs::copy(format!("{}/../../deploy/{name}", env!("CARGO_MANIFEST_DIR")), &program).unwrap();
    let api = listener.local_addr().unwrap();
    let settings =
        format!("API=http://{api}\nTOKEN={TOKEN}\nFLOATING_IP_ID=7\nZONE_ID=z\nRECORD_NAME=shop.test\n");
    fs::write(program.with_extension("env"), settings).unwrap();
    let (sender, requests) = mpsc::channel();
    std::thread::spawn(move || {
        for ((status, body), stream) in responses.iter().zip(listener.incoming()) {
            let mut stream = BufReader::new(stream.unwrap());
            let head: Vec<_> =
                (&mut stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
            let length = head.iter().find_map(|line| line.strip_prefix("Content-Length: "));
            let mut content = String::new();
            (&mut stream)
                .take(length.map_or(0, |length| length.parse().unwrap()))
                .read_to_string(&mut content)
                .unwrap();
            assert!(head.contains(&format!("Authorization: Bearer {TOKEN}")) && !is_token_in_process_list());
            sender.send(head[0].replace("HTTP/1.1", &content).trim_end().to_owned()).unwrap();
            write!(stream.get_mut(), "HTTP/1.0 {status} X\r\nContent-Length: {}\r\n\r\n{body}", body.len())
                .unwrap();
        }
    });
    let status =
        Command::new("sh").arg(program).args(arguments).env_clear().env("PATH", "/usr/bin:/bin").status();
    (status.unwrap().success(), requests.try_iter().collect())
}

fn is_token_in_process_list() -> bool {
    let mut lines =
        fs::read_dir("/proc").unwrap().filter_map(|entry| fs::read(entry.ok()?.path().join("cmdline")).ok());
    lines.any(|line| String::from_utf8_lossy(&line).contains(TOKEN))
}

#[test]
fn floating_address_is_assigned_to_the_first_server() {
    require::programs(&["jq"]);
    const ON_41: (u16, &str) = (200, r#"{"floating_ip": {"id": 7, "server": 41}}"#);
    const RUNNING: (u16, &str) = (201, r#"{"action": {"id": 13, "status": "running"}}"#);
    let call = |server, responses| call("entry-hetzner.sh", &[server, "43"], responses);
    let (has_succeeded, requests) =
        call("42", &[ON_41, RUNNING, (200, r#"{"action": {"id": 13, "status": "success"}}"#)]);
    assert_eq!(
        requests,
        ["GET /floating_ips/7", r#"POST /floating_ips/7/actions/assign {"server":42}"#, "GET /actions/13"]
    );
    assert!(has_succeeded);
    assert!(call("41", &[ON_41]).0, "the server has the address already");
    assert!(!call("42", &[ON_41, (201, r#"{"action": {"id": 13, "status": "error"}}"#)]).0);
    assert!(!call("42", &[ON_41, (423, "{}")]).0);
}

#[test]
fn new_records_are_created_before_old_ones_are_deleted() {
    require::programs(&["jq"]);
    const RECORDS: (u16, &str) = (
        200,
        r#"{"result": [{"id": "kept", "type": "A", "content": "192.0.2.1"}, {"id": "old", "type": "A", "content": "192.0.2.11"},
                       {"id": "text", "type": "TXT", "content": "v=spf1 -all"}]}"#,
    );
    let call = |responses| call("entry-cloudflare.sh", &["192.0.2.1", "2001:db8::2"], responses);
    let (has_succeeded, requests) = call(&[RECORDS, (200, "{}"), (200, "{}")]);
    let expected = [
        "GET /zones/z/dns_records?name=shop.test",
        r#"POST /zones/z/dns_records {"type":"AAAA","name":"shop.test","content":"2001:db8::2","ttl":60,"proxied":false}"#,
        "DELETE /zones/z/dns_records/old",
    ];
    assert_eq!(requests, expected);
    assert!(has_succeeded);
    let (has_succeeded, requests) = call(&[RECORDS, (403, "{}"), (200, "{}")]);
    assert_eq!((has_succeeded, requests.len()), (false, 2), "nothing is deleted after an error");
}
