//! Tests which differences between a project and its Compose files prevent an import.

use model::engine_api::volume::VolumeCopySummary;
use serde_json::{Value, json};

use super::{ImportComparison, ImportedService};
use crate::command::stack::files::FileFlags;
use crate::command::stack::import::project::SERVICE_LABEL;

const FILE: &str = "
services:
  db:
    image: db
    command: serve
    environment: [PASSWORD=secret]
    cap_add: [SYS_NICE]
    ports: ['5432:5432']
    volumes: ['data:/data/', '/srv/logs:/logs']
volumes: {data: }
";

/// Returns the differences from a container that matches `FILE`, after the member at `pointer` has been replaced.
fn differences(pointer: &str, value: Value, copies: &[VolumeCopySummary]) -> String {
    let mut container = json!({
        "Name": "/shop-db-1",
        "Image": "sha256:1",
        "State": {"Running": true},
        "Config": {"Env": ["PASSWORD_HINT=x", "PASSWORD=secret"], "Cmd": ["serve"], "Labels": {SERVICE_LABEL: "db"}},
        "HostConfig": {"CapAdd": ["CAP_SYS_NICE"], "PortBindings": {"5432": [{"HostPort": "5432"}]}},
        "Mounts": [
            {"Type": "volume", "Name": "shop_data", "Destination": "/data", "RW": true},
            {"Type": "bind", "Source": "/srv/logs", "Destination": "/logs", "RW": true},
            {"Type": "bind", "Source": "/srv/key", "Destination": "/run/secrets/key", "RW": false},
        ],
    });
    *container.pointer_mut(pointer).expect("the member exists") = value;
    let folder = tempfile::tempdir().expect("temporary folder");
    let flags = FileFlags { files: vec![folder.path().join("compose.yaml")], ..FileFlags::default() };
    std::fs::write(&flags.files[0], FILE).expect("write the file");
    let (_, converted) = flags.convert(Some("shop".into())).expect("a valid file");
    let mut services =
        ImportedService::all("shop", &flags.load_as("shop").expect("a valid file"), &converted);
    services.values_mut().for_each(|service| service.image_id = Some("sha256:1".into()));
    let containers = [serde_json::from_value(container).expect("a valid container")];
    ImportComparison { containers: &containers, services: &services, copies, node: "here" }
        .differences()
        .join("\n")
}

#[test]
fn other_data_and_settings_are_reported() {
    let unnamed = json!({"Type": "volume", "Name": "0f3c", "Destination": "/cache"});
    #[rustfmt::skip]
    let cases = [ // member of the container, its value, difference
        ("/Name",            json!("/other"),      ""),
        ("/Image",           json!("sha256:2"),    "db: the container runs another image than db:latest"),
        ("/State/Running",   json!(false),         "db: the number of replicas is 1, but 0 containers are running"),
        ("/Config/Env/1",    json!("PASSWORD=x"),  "db: the variable PASSWORD has another value in the container"),
        ("/Config/Cmd",      json!(null),          "db: the container has another command"),
        ("/HostConfig/PortBindings/5432/0/HostPort", json!("1"), "db: only the container publishes the port 1"),
        ("/Mounts/0/Name",   json!("old"),         "db: the data in /data would be missing. To keep it, mount a volume with `name: old` there"),
        ("/Mounts/1/Source", json!("/mnt"),        "db: only the Compose files have `volumes: /srv/logs`\n\
                                                    db: the data in /logs would be missing. To keep it, mount /mnt there"),
        ("/HostConfig/CapAdd", json!(null),        "db: only the Compose files have `cap_add: SYS_NICE`"),
        ("/Mounts/2",        unnamed,              "db: the data in /cache would be missing. To keep it, mount a volume with `name: 0f3c` there"),
        ("/Config/Labels",   json!({SERVICE_LABEL: "x"}),
         "db: the number of replicas is 1, but 0 containers are running\n\
          db: the service has access to the node, and no container to compare this with\n\
          x: the service is not in the Compose files, or its profile is not active"),
    ];
    for (pointer, value, expected) in cases {
        assert_eq!(differences(pointer, value, &[]), expected, "{pointer}");
    }
}

#[test]
fn data_of_earlier_tasks_is_reported() {
    #[rustfmt::skip]
    let cases = [ // volume, its node, its user, outdated, part of the difference
        ("shop_data", "here",  "shop_db.1", false, None),
        ("shop_data", "here",  "shop_db.1", true,  Some("is outdated on this node")),
        ("shop_data", "there", "other.1",   false, Some("have left other data")),
        ("shop_data", "there", "shop_db.1", true,  None),
        ("shop_more", "here",  "shop_db.1", false, Some("have left other data")),
        ("blog_data", "there", "blog_db.1", false, None),
    ];
    for (name, node, user, outdated, expected) in cases {
        let (name, node_id, used_by) = (name.into(), node.into(), vec![user.into()]);
        let copies = [VolumeCopySummary { name, node_id, used_by, outdated, ..VolumeCopySummary::default() }];
        let found = differences("/Name", json!(""), &copies);
        assert!(expected.map_or(found.is_empty(), |part| found.contains(part)), "{copies:?}: {found}");
    }
}
