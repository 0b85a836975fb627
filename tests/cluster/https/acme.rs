//! Certificates from pebble, the ACME test server of Let's Encrypt.

use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Stdio;

use harness::require;
use tokio::process::Child;

use super::*;

/// Longer than the pause after a first failure.
const RETRY_AFTER_SECONDS: u32 = 20;
/// The key of the external account `customer`.
const HMAC_KEY: &str = "zWNDZM6eQGHWpSRTPal5eIUYFTu7EajVIoguysqZ9wG44nMEtx3MUAsUDkMTQ12W";

/// An ACME server, and a DNS server that resolves every name to one node.
pub(super) struct Pebble {
    address: IpAddr,
    folder: PathBuf,
    /// The root of the certificates that the server issues.
    pub root: PathBuf,
    _servers: [Child; 2],
}

impl Pebble {
    pub async fn start(cluster: &TestCluster, node: usize, validity_seconds: u64) -> Self {
        Self::start_with(cluster, node, validity_seconds, false).await
    }

    async fn start_with(
        cluster: &TestCluster,
        node: usize,
        validity_seconds: u64,
        needs_external_account: bool,
    ) -> Self {
        let (address, folder) = (run::address().ip(), run::folder());
        let (chain, key) = certificate(&address.to_string());
        let config = json!({ "pebble": {
            "listenAddress": format!("{address}:28140"), "managementListenAddress": format!("{address}:28150"),
            "certificate": "server.pem", "privateKey": "server.key", "httpPort": HTTP, "tlsPort": HTTPS,
            "certificateValidityPeriod": validity_seconds,
            "externalAccountBindingRequired": needs_external_account, "externalAccountMACKeys": { "customer": HMAC_KEY },
        } });
        for (name, content) in
            [("server.pem", chain), ("server.key", key), ("pebble.json", config.to_string())]
        {
            std::fs::write(folder.join(name), content).unwrap();
        }
        let spawn = |program: &str, arguments: String| {
            let log = std::fs::File::create(folder.join(format!("{program}.log"))).unwrap();
            let mut command = tokio::process::Command::new(program);
            command.args(arguments.split(' ')).current_dir(&folder).kill_on_drop(true);
            command.env_clear().env("PATH", std::env::var("PATH").unwrap());
            command.env("PEBBLE_VA_NOSLEEP", "1").env("PEBBLE_AUTHZREUSE", "0");
            // Otherwise, pebble rejects nonces at random. Three rejections in a row fail an order, and tests count the orders.
            command.env("PEBBLE_WFE_NONCEREJECT", "0");
            command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap()
        };
        let (dns, node) = (format!("{address}:28153"), cluster.nodes[node].addr().ip());
        let unused = "-defaultIPv6= -http01= -https01= -tlsalpn01=";
        let servers = [
            spawn(
                "pebble-challtestsrv",
                format!("-dns01 {dns} -management {address}:28155 -defaultIPv4 {node} {unused}"),
            ),
            spawn("pebble", format!("-config pebble.json -dnsserver {dns}")),
        ];
        let url = format!("https://{address}:28150/roots/0");
        let started = async || {
            TcpStream::connect(&dns).await.map_err(|error| error.to_string())?;
            curl(&["-k", &url]).await
        };
        let root = folder.join("root.pem");
        std::fs::write(&root, cluster.wait_until("pebble has started", SOON, started).await.unwrap())
            .unwrap();
        Self { address, folder, root, _servers: servers }
    }

    pub async fn accept_terms(&self, node: &TestDaemon, options: &str) {
        let server = format!(
            "--directory https://{}:28140/dir --ca-file {}/server.pem",
            self.address,
            self.folder.display()
        );
        let input = if options.contains("--eab-key-id") { HMAC_KEY } else { "" };
        swarm(node, format!("http acme --email admin@example.com {server} {options}").trim_end(), input)
            .await;
    }

    fn count(&self, event: &str) -> usize {
        std::fs::read_to_string(self.folder.join("pebble.log")).unwrap().matches(event).count()
    }

    /// Starts nginx in front of the server, and returns the URL of its directory. While the file `limit/PATH` exists,
    /// nginx responds to this path like a server with a rate limit. It writes the time of each request to `proxy.log`.
    async fn start_proxy(&self, cluster: &TestCluster) -> (Child, String) {
        let (address, folder) = (self.address, self.folder.display());
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|kind| format!("{kind}_temp_path {kind};"));
        let config = format!(
            r#"daemon off; master_process off; pid nginx.pid; events {{}}
            http {{ {} log_format short '$msec $uri $status'; access_log proxy.log short;
              server {{ listen {address}:28141 ssl; ssl_certificate server.pem; ssl_certificate_key server.key;
                location / {{
                  if (-f {folder}/limit$uri) {{
                    add_header Retry-After {RETRY_AFTER_SECONDS} always;
                    return 429 '{{"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many orders"}}';
                  }}
                  proxy_pass https://{address}:28140; proxy_set_header Host $http_host;
            }} }} }}"#,
            temporary.concat()
        );
        std::fs::write(self.folder.join("nginx.conf"), config).unwrap();
        let mut nginx = tokio::process::Command::new("nginx");
        nginx.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(&self.folder).kill_on_drop(true);
        let (nginx, directory) = (nginx.spawn().unwrap(), format!("https://{address}:28141/dir"));
        cluster
            .wait_until("nginx has started", SOON, async || curl(&["-k", &directory]).await)
            .await
            .unwrap();
        (nginx, directory)
    }

    /// Writes a DNS program that hangs at its first call, and returns its path.
    fn dns_program(&self) -> String {
        let (path, called) = (self.folder.join("dns"), self.folder.join("called"));
        let script = format!(
            "#!/bin/sh\nif mkdir {}; then exec sleep 30; fi\n[ $1 = present ] && action=set || action=clear\n\
             exec curl -sf --noproxy '*' -d \"{{\\\"host\\\":\\\"$2\\\",\\\"value\\\":\\\"$3\\\"}}\" http://{}:28155/$action-txt\n",
            called.display(),
            self.address
        );
        std::fs::write(&path, script).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
        path.to_str().unwrap().into()
    }
}

async fn create(cluster: &TestCluster, name: &str, domain: &str) {
    cluster
        .client(0)
        .create_service(&web_service(name, 1, json!({ "swarm.http.host": domain })))
        .await
        .unwrap();
}

#[tokio::test]
async fn domains_get_their_certificates_with_one_order_each() {
    require::programs(&["pebble"]);
    let cluster = start(1, 1).await;
    let pebble = Pebble::start(&cluster, 1, 90 * 24 * 3600).await;
    create(&cluster, "shop", "shop.example.com").await;
    wait_for_route(&cluster, &["shop", "impaired", "swarm http acme --email"]).await;
    let door = published_address(&cluster, 1, HTTPS);
    cluster
        .wait_until("the route works", SOON, async || get(door, "shop.example.com", &["-k"]).await)
        .await
        .unwrap();
    pebble.accept_terms(&cluster.nodes[0], "--challenge http-01").await;
    wait_until_trusted(&cluster, "shop.example.com", &pebble.root).await;
    wait_for_route(&cluster, &["shop", "ready"]).await;
    pebble.accept_terms(&cluster.nodes[0], "--challenge tls-alpn-01").await;
    create(&cluster, "blog", "blog.example.com").await;
    wait_until_trusted(&cluster, "blog.example.com", &pebble.root).await;
    assert_eq!(pebble.count("Issued certificate"), 2);
    for node in &cluster.nodes {
        let found = Command::new("grep")
            .args(["-rl", "-D", "skip", "PRIVATE KEY"])
            .arg(node.state_folder())
            .output()
            .unwrap();
        let files = String::from_utf8(found.stdout).unwrap();
        assert!(files.lines().all(|file| file.ends_with("/identity.pem")), "{files}");
    }
}

#[tokio::test]
async fn external_account_is_only_bound_once() {
    require::programs(&["pebble"]);
    let cluster = start(1, 0).await;
    let pebble = Pebble::start_with(&cluster, 0, 90 * 24 * 3600, true).await;
    pebble.accept_terms(&cluster.nodes[0], "--eab-key-id customer").await;
    pebble.accept_terms(&cluster.nodes[0], "--challenge http-01").await;
    create(&cluster, "shop", "shop.example.com").await;
    wait_until_trusted(&cluster, "shop.example.com", &pebble.root).await;
}

#[tokio::test]
#[ignore = "long"]
async fn orders_survive_failures_the_loss_of_the_leader_and_a_restore() {
    require::programs(&["pebble"]);
    let mut cluster = start(3, 2).await;
    let pebble = Pebble::start(&cluster, 4, 90 * 24 * 3600).await;
    pebble.accept_terms(&cluster.nodes[0], &format!("--dns-program {}", pebble.dns_program())).await;
    let began = tokio::time::Instant::now();
    create(&cluster, "shop", "shop.example.com").await;
    wait_until_trusted(&cluster, "shop.example.com", &pebble.root).await;
    eprintln!("five nodes served a new domain after {:?}", began.elapsed());
    assert_eq!(pebble.count("Added order"), 1);

    let elsewhere = json!({ "host": "lost.example.com.", "addresses": [pebble.address] }).to_string();
    curl(&["-d", &elsewhere, &format!("http://{}:28155/add-a", pebble.address)]).await.unwrap();
    create(&cluster, "lost", "lost.example.com").await;
    wait_for_route(&cluster, &["lost", "has failed", "connection refused", "Next attempt"]).await;
    cluster.client(0).remove_service("lost").await.unwrap();
    std::fs::remove_dir(pebble.folder.join("called")).unwrap_or_default();

    create(&cluster, "any", "*.example.org").await;
    let ordering =
        async || std::fs::metadata(pebble.folder.join("called")).map(drop).map_err(|error| error.to_string());
    cluster.wait_until("the order is in progress", SOON, ordering).await.unwrap();
    let leader = cluster.leader(SOON).await.unwrap();
    cluster.nodes[leader].kill();
    wait_until_trusted(&cluster, "a.example.org", &pebble.root).await;

    let file = pebble.folder.join("backup").to_str().unwrap().to_owned();
    let output = swarm(&cluster.nodes[(leader + 1) % 3], &format!("backup {file}"), "").await;
    let key = output.split_whitespace().find(|word| word.starts_with("SWMBACKUP-1-")).unwrap();
    let issued = pebble.count("Issued certificate");
    drop(cluster);
    let restored = TestCluster::of_new_daemons(options(1, 0)).await.unwrap();
    let (listen, advertise) = restored.nodes[0].listen_and_advertise();
    swarm(
        &restored.nodes[0],
        &format!("restore --listen-addr {listen} --advertise-addr {advertise} {file}"),
        key,
    )
    .await;
    wait_until_trusted(&restored, "shop.example.com", &pebble.root).await;
    assert_eq!(pebble.count("Issued certificate"), issued);
}

#[tokio::test]
#[ignore = "long"]
async fn certificates_are_renewed_before_they_expire() {
    require::programs(&["pebble"]);
    let cluster = start(1, 1).await;
    let pebble = Pebble::start(&cluster, 1, 30).await;
    pebble.accept_terms(&cluster.nodes[0], "").await;
    create(&cluster, "shop", "shop.example.com").await;
    wait_until_trusted(&cluster, "shop.example.com", &pebble.root).await;
    // The first certificate has expired when the third one is issued.
    let renewed = async || {
        get(
            published_address(&cluster, 1, HTTPS),
            "shop.example.com",
            &["--cacert", pebble.root.to_str().unwrap()],
        )
        .await
        .unwrap();
        if pebble.count("Issued certificate") >= 3 { Ok(()) } else { Err("not yet".into()) }
    };
    cluster.wait_until("the certificate is renewed twice", LATER, renewed).await.unwrap();
}

#[tokio::test]
#[ignore = "long"]
async fn rate_limit_is_shown_and_no_request_is_sent_until_it_ends() {
    require::programs(&["pebble"]);
    require::programs(&["nginx"]);
    let cluster = start(1, 1).await;
    let pebble = Pebble::start(&cluster, 1, 90 * 24 * 3600).await;
    let (_proxy, directory) = pebble.start_proxy(&cluster).await;
    let server = format!("--directory {directory} --ca-file {}/server.pem", pebble.folder.display());
    swarm(&cluster.nodes[0], &format!("http acme --email admin@example.com {server}"), "").await;
    std::fs::create_dir(pebble.folder.join("limit")).unwrap();
    // The request for a nonce has the method HEAD, so its response contains no reason.
    for (name, path, reason) in [("shop", "order-plz", "too many orders"), ("blog", "nonce-plz", "")] {
        let (limit, domain) = (pebble.folder.join("limit").join(path), format!("{name}.example.com"));
        std::fs::write(&limit, "").unwrap();
        create(&cluster, name, &domain).await;
        wait_for_route(&cluster, &[name, "status 429", reason, "Next attempt"]).await;
        std::fs::remove_file(limit).unwrap();
        wait_until_trusted(&cluster, &domain, &pebble.root).await;
    }
    let log = std::fs::read_to_string(pebble.folder.join("proxy.log")).unwrap();
    let time = |line: &str| line.split(' ').next().unwrap().parse::<f64>().unwrap();
    let limited = log.lines().zip(log.lines().skip(1)).filter(|(line, _)| line.ends_with(" 429"));
    let pauses: Vec<f64> = limited.map(|(line, next)| time(next) - time(line)).collect();
    let is_obeyed = |pause: &f64| *pause > f64::from(RETRY_AFTER_SECONDS - 1);
    assert!(pauses.len() >= 2 && pauses.iter().all(is_obeyed), "{log}");
    assert_eq!(pebble.count("Added order"), 2);
}
