//! Ten published examples with Traefik's labels, as one stack with containers and ordered certificates, without Traefik.

use harness::require;
use harness::services::TEST_LABEL;

use super::acme::Pebble;
use super::*;

const STACK: &str = include_str!("examples.yaml");

/// The URL without `.example.com`, options of curl, the status, and a part of the response.
#[rustfmt::skip]
const REQUESTS: [(&str, &str, u16, &str); 25] = [
    ("http://plain/",     "",                      200, "plain:80"),
    ("https://secure/",   "",                      200, "secure:80"),
    ("http://secure/",    "",                      308, "location: https://secure.example.com"),
    ("http://site/",      "",                      200, "site:80"),
    ("https://site/",     "",                      200, "site:80"),
    ("https://site/api/", "",                      200, "site-api:80"),
    ("https://guarded/",  "",                      200, "x-frame-options: DENY"),
    ("https://guarded/",  "",                      200, "set-cookie: swarm_"),
    ("https://guarded/",  "--interface 127.0.0.2", 403, ""),
    ("http://guarded/",   "",                      308, ""),
    ("http://chained/",   "",                      308, ""),
    ("https://chained/",  "",                      401, ""),
    ("https://chained/",  "-u admin:test",         200, "chained:80"),
    ("https://chained/",  "-u admin:test --interface 127.0.0.2", 403, ""),
    ("http://metrics/",   "-u admin:test",         308, ""),
    ("https://metrics/",  "-u admin:wrong",        401, ""),
    ("https://metrics/",  "-u admin:test",         200, "metrics:9090"),
    ("http://app/api/",   "",                      308, "/api/"),
    ("https://app/",      "",                      200, "frontend:8000"),
    ("https://flows/",    "",                      200, "flows:5678"),
    ("https://flows/",    "",                      200, "max-age=900; includeSubDomains; preload"),
    ("https://photos/",   "",                      200, "photos:2283"),
    ("https://console/",  "",                      200, "console:9000"),
    ("https://agents/",   "",                      200, "console:8000"),
    ("http://unknown/",   "",                      404, ""),
];

#[tokio::test]
#[ignore = "long"]
async fn published_examples_for_traefik_work_without_it() {
    require::programs(&["pebble"]);
    TestRuntime::Docker.prepare();
    let cluster = start(1, 1).await;
    let (manager, pebble) = (&cluster.nodes[0], Pebble::start(&cluster, 1, 90 * 24 * 3600).await);
    pebble.accept_terms(manager, "").await;
    swarm(manager, "http --traefik-labels", "").await;

    // All tests share this machine's engine, so each container needs the label by which it is cleaned up.
    let services = STACK.split_once("\nservices:\n").unwrap().1.lines();
    let services = services.filter_map(|line| line.strip_prefix("  ")?.strip_suffix(':'));
    let label = |service| format!("  {service}: {{labels: {{{TEST_LABEL}: \"{}\"}}}}\n", run::label());
    let labels: String = services.filter(|name| !name.starts_with(' ')).map(label).collect();
    let folder = run::folder();
    std::fs::write(folder.join("compose.yaml"), STACK).unwrap();
    std::fs::write(folder.join("labels.yaml"), format!("services:\n{labels}")).unwrap();
    let files = format!("-c {0}/compose.yaml -c {0}/labels.yaml", folder.display());
    swarm(manager, &format!("stack deploy --detach {files} examples{}", run::label()), "").await;
    let all_ready = async || {
        let list = swarm(manager, "http ls", "").await;
        let is_ready = list.lines().count() > 10 && !list.contains("closed") && !list.contains("impaired");
        if is_ready { Ok(()) } else { Err(list) }
    };
    cluster.wait_until("all routes are ready", LATER, all_ready).await.unwrap();

    for node in &cluster.nodes {
        for (url, options, status, part) in REQUESTS {
            let (scheme, (name, path)) =
                url.split_once("://").map(|(scheme, rest)| (scheme, rest.split_once('/').unwrap())).unwrap();
            let door = SocketAddr::new(node.addr().ip(), if scheme == "http" { HTTP } else { HTTPS });
            let line = format!(
                "--no-fail -i --cacert {} --connect-to ::{door} --interface 127.0.0.1 {options} {scheme}://{name}.example.com/{path}",
                pebble.root.display()
            );
            let responds = async || {
                let response = curl(&Vec::from_iter(line.split_whitespace())).await?;
                let is_expected =
                    response.split(' ').nth(1) == Some(&status.to_string()) && response.contains(part);
                if is_expected { Ok(()) } else { Err(response) }
            };
            cluster.wait_until(&line, SOON, responds).await.unwrap();
        }
    }
}
