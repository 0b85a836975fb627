//! Tests of the settings of a service. Each case contains its keys, and the expected part of the request.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::stack::convert::{ConvertedStack, to_request};
use crate::stack::{StackFileError, StackRequest, Variables, load};

/// A Compose file and other files in the folder `/shop`.
pub struct TestFiles {
    files: BTreeMap<PathBuf, String>,
    strict: bool,
}

impl TestFiles {
    pub fn new(compose: &str) -> Self {
        Self { files: BTreeMap::new(), strict: false }.with("compose.yaml", compose)
    }

    pub fn with(mut self, name: &str, text: &str) -> Self {
        self.files.insert(Path::new("/shop").join(name), text.to_owned());
        self
    }

    pub fn convert(&self, name: &str) -> Result<ConvertedStack, StackFileError> {
        let read = |path: &Path| Ok(self.files.get(path).cloned());
        let environment = Variables::from([("TOKEN".to_owned(), "t0k3n".to_owned())]);
        let loaded = load(&StackRequest {
            folder: Path::new("/shop"),
            files: &[],
            env_files: &[],
            profiles: &[],
            environment: &environment,
            interpolate: true,
            strict: self.strict,
            read: &read,
        })?;
        to_request(&loaded, name, &|path| Ok(self.files.get(path).map(|text| text.clone().into_bytes())))
    }

    /// Returns the request as JSON.
    pub fn request(&self) -> Value {
        let converted = self.convert("shop").unwrap_or_else(|error| panic!("{error}"));
        serde_json::to_value(converted.request).expect("valid JSON")
    }

    pub fn error(&self, name: &str) -> String {
        match self.convert(name) {
            Ok(converted) => panic!("no error, but: {:#?}", converted.request),
            Err(error) => error.to_string(),
        }
    }
}

/// Returns a file with the services `web`, whose keys are `text`, and `db`.
pub fn web(text: &str) -> TestFiles {
    let lines: String = text.lines().map(|line| format!("    {line}\n")).collect();
    TestFiles::new(&format!("services:\n  web:\n    image: nginx\n{lines}  db: {{image: db}}\n"))
}

/// Checks members of the service `web`. A missing member is `null`.
fn check(cases: &[(&str, &str, Value)]) {
    for (keys, pointer, expected) in cases {
        let request = web(keys).request();
        let spec = request.pointer("/Services/0/Spec").expect("the request has a service");
        assert_eq!(spec.pointer(pointer).unwrap_or(&Value::Null), expected, "{keys}: {pointer}");
    }
}

#[test]
fn settings_that_docker_stacks_ignore_are_applied() {
    const CONTAINER: &str = "/TaskTemplate/ContainerSpec";
    let container = |keys, member: &str, value| (keys, format!("{CONTAINER}/{member}"), value);
    #[rustfmt::skip]
    let cases = [
        container("privileged: true",                "Privileged",   json!(true)),
        container("shm_size: 64m",                   "ShmSize",      json!(64 << 20)),
        container("group_add: [audio, 44]",          "Groups",       json!(["audio", "44"])),
        container("dns_opt: ndots:1",                "DNSConfig",    json!({"Options": ["ndots:1"]})),
        container("cpuset: 0-1",                     "CpusetCpus",   json!("0-1")),
        container("ipc: host",                       "HostIpc",      json!(true)),
        container("expose: [80, 7-9/udp]",           "ExposedPorts", json!(["80/tcp", "7/udp"])),
        container("pid: host",                       "HostPid",      json!(true)),
        container("runtime: runsc",                  "OciRuntime",   json!("runsc")),
        container("cgroup_parent: /x",               "CgroupParent", json!("/x")),
        container("oom_score_adj: -5",               "OomScoreAdj",  json!(-5)),
        container("security_opt: ['no-new-privileges:true', 'seccomp:unconfined']", "SecurityOpt",
            json!(["no-new-privileges=true", "seccomp=unconfined"])),
        container("security_opt: ['seccomp:./s.json']", "SecurityOpt", json!(["seccomp={}"])),
        container("devices: ['/dev/a:/dev/b:r', {source: /dev/c}]", "Devices", json!([
            {"PathOnHost": "/dev/a", "PathInContainer": "/dev/b", "CgroupPermissions": "r"},
            {"PathOnHost": "/dev/c", "PathInContainer": "/dev/c", "CgroupPermissions": "rwm"},
        ])),
        container("tmpfs: ['/a', '/b:size=1m,mode=755,noexec']", "Mounts", json!([
            {"Type": "tmpfs", "Target": "/a"},
            {"Type": "tmpfs", "Target": "/b", "TmpfsOptions": {"SizeBytes": 1 << 20, "Mode": 0o755, "Options": [["noexec"]]}},
        ])),
    ];
    for (keys, pointer, expected) in cases {
        let request = web(keys).with("s.json", "{}").request();
        let found = request.pointer(&format!("/Services/0/Spec{pointer}"));
        assert_eq!(found, Some(&expected), "{keys}");
    }
}

#[test]
fn gpus_are_requested_as_in_docker_run() {
    let device = |keys: &str| format!("deploy: {{resources: {{reservations: {{devices: [{{{keys}}}]}}}}}}");
    #[rustfmt::skip]
    let cases = [
        ("gpus: all".to_owned(),                                                "all"),
        ("gpus: [{count: 2, driver: nvidia}]".to_owned(),                       "count=2,driver=nvidia"),
        (device("capabilities: [gpu], count: all"),                             "count=all"),
        (device("capabilities: [gpu, utility], device_ids: ['0', '1']"),        "device=0,1,capabilities=utility"),
    ];
    for (keys, expected) in cases {
        check(&[(&keys, "/TaskTemplate/ContainerSpec/Gpus", json!(expected))]);
    }
}

#[test]
fn deploy_has_precedence_over_older_keys() {
    #[rustfmt::skip]
    check(&[
        ("cpus: 0.5\nmem_limit: 64m\npids_limit: -1", "/TaskTemplate/Resources/Limits",
            json!({"NanoCPUs": 500_000_000, "MemoryBytes": 64 << 20, "Pids": -1})),
        ("mem_limit: 64m\ndeploy: {resources: {limits: {memory: 32m}}}", "/TaskTemplate/Resources/Limits",
            json!({"MemoryBytes": 32 << 20})),
        ("mem_reservation: 64m", "/TaskTemplate/Resources/Reservations", json!({"MemoryBytes": 64 << 20})),
        ("mem_limit: 64m\nmemswap_limit: 96m\nmem_swappiness: 0", "/TaskTemplate/Resources",
            json!({"Limits": {"MemoryBytes": 64 << 20}, "SwapBytes": 32 << 20, "MemorySwappiness": 0})),
        ("memswap_limit: -1", "/TaskTemplate/Resources", json!({"SwapBytes": -1})),
        ("scale: 3", "/Mode/Replicated/Replicas", json!(3)),
        ("scale: 3\ndeploy: {replicas: 2}", "/Mode/Replicated/Replicas", json!(2)),
        ("restart: always\ndeploy: {restart_policy: {condition: none}}", "/TaskTemplate/RestartPolicy",
            json!({"Condition": "none"})),
    ]);
}

#[test]
fn restart_policies_are_converted() {
    #[rustfmt::skip]
    check(&[
        ("",                        "/TaskTemplate/RestartPolicy", json!(null)),
        // Docker's stacks would restart the task.
        ("restart: 'no'",           "/TaskTemplate/RestartPolicy", json!({"Condition": "none"})),
        ("restart: no",             "/TaskTemplate/RestartPolicy", json!({"Condition": "none"})),
        ("restart: unless-stopped", "/TaskTemplate/RestartPolicy", json!({"Condition": "any"})),
        ("restart: on-failure:3",   "/TaskTemplate/RestartPolicy", json!({"Condition": "on-failure", "MaxAttempts": 3})),
    ]);
}

#[test]
fn platforms_are_placement_constraints() {
    let platform = |architecture: &str| json!([{"Architecture": architecture, "OS": "linux"}]);
    #[rustfmt::skip]
    check(&[
        ("platform: linux/amd64",    "/TaskTemplate/Placement/Platforms", platform("amd64")),
        ("platform: linux/arm64/v8", "/TaskTemplate/Placement/Platforms", platform("arm64")),
        ("platform: linux/arm/v6",   "/TaskTemplate/Placement/Platforms", platform("armv6l")),
        ("platform: linux",          "/TaskTemplate/Placement/Platforms", platform("")),
    ]);
}

#[test]
fn mounts_support_more_types_than_in_docker_stacks() {
    const MOUNTS: &str = "/TaskTemplate/ContainerSpec/Mounts/0";
    #[rustfmt::skip]
    check(&[
        ("volumes: [{type: image, source: data:1, target: /x, image: {subpath: a}}]", MOUNTS,
            json!({"Type": "image", "Source": "data:1", "Target": "/x", "ImageOptions": {"Subpath": "a"}})),
        ("volumes: [{type: bind, source: /a, target: /x, bind: {create_host_path: true, recursive: disabled}}]", MOUNTS,
            json!({"Type": "bind", "Source": "/a", "Target": "/x", "BindOptions": {"CreateMountpoint": true, "NonRecursive": true}})),
        ("volumes: [{type: volume, target: /x, volume: {nocopy: true, labels: [a=1]}}]", MOUNTS,
            json!({"Type": "volume", "Target": "/x", "VolumeOptions": {"NoCopy": true, "Labels": {"a": "1"}}})),
        ("volumes: [{type: tmpfs, target: /x, tmpfs: {size: 1m, mode: 01777}}]", MOUNTS,
            json!({"Type": "tmpfs", "Target": "/x", "TmpfsOptions": {"SizeBytes": 1 << 20, "Mode": 0o1777}})),
        ("volumes: ['/a:/x:rslave,z']", MOUNTS,
            json!({"Type": "bind", "Source": "/a", "Target": "/x", "BindOptions": {"Propagation": "rslave"}})),
        ("volumes: ['/a:/x:z']", MOUNTS, json!({"Type": "bind", "Source": "/a", "Target": "/x"})),
    ]);
}

#[test]
fn host_addresses_become_labels() {
    let spec = web("ports: ['127.0.0.1:8080:80', '0.0.0.0:81:81']").request();
    let labels = &spec["Services"][0]["Spec"]["Labels"];
    assert_eq!(labels["swarm.host-ip.8080"], "127.0.0.1");
    assert_eq!(labels["swarm.host-ip.81"], json!(null), "0.0.0.0 is the default");
}

#[test]
fn a_service_can_use_a_network_of_its_node() {
    for mode in ["host", "none", "bridge"] {
        let request = web(&format!("network_mode: {mode}")).request();
        assert_eq!(request["Services"][0]["Spec"]["TaskTemplate"]["Networks"], json!([{"Target": mode}]));
        assert_eq!(
            request["Networks"].as_array().map(Vec::len),
            Some(1),
            "only `db` uses the default network"
        );
    }
}

#[test]
fn build_sections_become_arguments_of_docker_build() {
    let file = "
services:
  web:
    build:
      context: ./web
      dockerfile: prod.Dockerfile
      args: [COLOUR=blue, TOKEN, MISSING, PATH=/bin]
      target: release
      no_cache: true
      pull: false
      secrets: [key]
      ulimits: {nofile: {soft: 1, hard: 2}}
  admin.panel:
    build: {dockerfile_inline: FROM scratch}
    platform: linux/arm64
  api: {image: 'shop/api:1', build: 'https://example.com/api.git'}
secrets: {key: {file: ./key.txt}}
";
    let converted =
        TestFiles::new(file).with("key.txt", "x").convert("Shop").unwrap_or_else(|error| panic!("{error}"));
    let builds: Vec<String> = converted
        .builds
        .iter()
        .map(|build| format!("{} {:?} {}", build.image, build.services, build.arguments.join(" ")))
        .collect();
    #[rustfmt::skip]
    let expected = [
        r#"shop-web ["Shop_web"] --file=/shop/web/prod.Dockerfile --build-arg=COLOUR --build-arg=PATH=/bin --build-arg=TOKEN --target=release --no-cache=true --ulimit=nofile=1:2 --secret=id=key,src=/shop/key.txt /shop/web"#,
        r#"shop-admin-panel ["Shop_admin-panel"] --file=- --platform=linux/arm64 /shop"#,
        r#"shop/api:1 ["Shop_api"] https://example.com/api.git"#,
    ];
    assert_eq!(builds, expected);
    assert_eq!(converted.builds[1].dockerfile.as_deref(), Some("FROM scratch"));
    let values: Vec<&str> = converted.builds[0].variables.values().map(String::as_str).collect();
    assert_eq!(values, ["blue", "t0k3n"]);
    let images = converted.request.services.iter().map(|service| {
        service.spec.task_template.container_spec.as_ref().map(|container| container.image.as_str())
    });
    let expected = ["shop-web:latest", "shop-admin-panel:latest", "shop/api:1"];
    assert_eq!(images.flatten().collect::<Vec<_>>(), expected);
}

#[test]
fn different_builds_need_different_images() {
    let file = |second: &str| {
        TestFiles::new(&format!(
            "services:\n  a: {{image: shop, build: ./a}}\n  b: {{image: shop, build: {second}}}\n"
        ))
    };
    let shared = file("./a").convert("s").unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(shared.builds[0].services, ["s_a", "s_b"]);
    let error = file("./b").error("s");
    assert!(error.contains("`s_a` and `s_b` build different images with the name `shop`"), "{error}");
}
