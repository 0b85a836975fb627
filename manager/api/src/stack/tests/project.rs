//! Tests of stacks with project files: which folders a service may mount, and changes that tasks have made.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use model::object::project::ProjectFolderName;
use model::object::project_archive::{FileRole, ProjectArchive, ProjectContent, ProjectEntry};
use model::object::{LocalData, NodeId, VolumeCopy, VolumeCopyId};
use model::wire::codec;

use super::*;

fn folder(service: &str, content: &str) -> String {
    ProjectFolderName::new(service, "/app", false, content.as_bytes()).to_string()
}

/// Returns a request for the service `shop_web` with a project mount at `/app`.
fn with_mount(source: &str, capabilities: &[&str]) -> Value {
    let mount = json!({"Type": "project", "Source": source, "Target": "/app"});
    let container = json!({"Image": "web", "Mounts": [mount], "CapabilityAdd": capabilities});
    json!({"Services": [{"Spec": {"Name": "shop_web", "TaskTemplate": {"ContainerSpec": container}}}]})
}

#[test]
fn operators_only_mount_folders_of_the_same_service() {
    #[rustfmt::skip]
    let cases = [
        (folder("shop_web", "1"), None),
        (folder("shop_db", "1"),  Some("not a project folder of this service")),
        ("/etc".into(),           Some("not a project folder of this service")),
    ];
    for (source, expected) in cases {
        let mut operator = StackFixture { role: AccessRole::Operator, ..StackFixture::new() };
        match (operator.deploy(with_mount(&source, &[])), expected) {
            (Err(error), Some(expected)) => assert!(error.message.contains(expected), "{}", error.message),
            (result, expected) => assert!(result.is_ok() && expected.is_none(), "{source}: {result:?}"),
        }
    }
}

#[test]
fn deployments_and_rollbacks_do_not_overwrite_changed_files() {
    let mut fixture = StackFixture::new();
    let version = |content| with_mount(&folder("shop_web", content), &[]);
    fixture.deploy(version("1")).unwrap();
    fixture.deploy(version("2")).unwrap();
    let copy = VolumeCopy {
        hostname: "node1".into(),
        changed_files: vec!["a".into(), "b/c".into()],
        ..VolumeCopy::new(VolumeCopyId(1), LocalData::Project(folder("shop_web", "2")), NodeId(1))
    };
    fixture.write(vec![ProposedChange::VolumeCopy(ObjectWrite::create(copy))]);
    assert_eq!(changes(&fixture.deploy(version("2")).unwrap()), [""; 0]);
    let mut without_mount = version("2");
    without_mount["Services"][0]["Spec"]["TaskTemplate"]["ContainerSpec"]["Mounts"] = json!([]);
    let mut renamed = with_mount(&folder("shop_site", "2"), &[]);
    (renamed["Services"][0]["Spec"]["Name"], renamed["Prune"]) = (json!("shop_site"), json!(true));
    let with_volume = |part: &str| {
        let mut request = version("2");
        let options = json!({"Labels": {"swarm.project.path": format!("./app/{part}")}});
        let mount = json!({"Type": "volume", "Source": "shop_part", "Target": format!("/app/{part}"), "VolumeOptions": options});
        request["Services"][0]["Spec"]["TaskTemplate"]["ContainerSpec"]["Mounts"]
            .as_array_mut()
            .unwrap()
            .push(mount);
        request["DryRun"] = json!(true);
        request
    };
    fixture.deploy(with_volume("c")).unwrap();
    let [without_mount, renamed, covered] =
        [without_mount, renamed, with_volume("b")].map(|request| fixture.deploy(request));
    for refused in [fixture.deploy(version("3")), fixture.roll_back(None), without_mount, renamed, covered] {
        let message = refused.unwrap_err().message;
        assert!(message.contains("changed on node1: /app/a, /app/b/c."), "{message}");
    }
    let stored = VolumeCopy::clone(fixture.store.snapshot().volume_copies.get(VolumeCopyId(1)).unwrap());
    let released = VolumeCopy { is_outdated: true, ..stored };
    fixture.write(vec![ProposedChange::VolumeCopy(ObjectWrite::update(released))]);
    fixture.deploy(version("3")).unwrap();
}

#[test]
fn folder_with_uploads_survives_an_edit_and_the_removal_of_the_stack() {
    let version = |code: &str| {
        let entry = |content| ProjectEntry { mode: 0o755, user: 0, group: 0, content, role: FileRole::Code };
        let entries = [
            ("".into(), entry(ProjectContent::Folder)),
            ("code".into(), entry(ProjectContent::File(code.into()))),
        ];
        let archive = codec::encode(&ProjectArchive { entries: entries.into(), blobs: None });
        let mut request = with_mount(&folder("shop_web", code), &[]);
        request["Configs"] = json!([{"Name": "shop_app", "Data": STANDARD.encode(archive)}]);
        let file = json!({"Name": "/app", "UID": "0", "GID": "0", "Mode": 0o400});
        request["Services"][0]["Spec"]["TaskTemplate"]["ContainerSpec"]["Configs"] =
            json!([{"File": file, "ConfigName": "shop_app"}]);
        request
    };
    let (mut fixture, first) = (StackFixture::new(), folder("shop_web", "1"));
    fixture.deploy(version("1")).unwrap();
    let copy = VolumeCopy {
        changed_files: vec!["upload".into()],
        ..VolumeCopy::new(VolumeCopyId(1), LocalData::Project(first.clone()), NodeId(1))
    };
    fixture.write(vec![ProposedChange::VolumeCopy(ObjectWrite::create(copy))]);
    for code in ["2", "3"] {
        fixture.deploy(version(code)).unwrap();
        assert_eq!(fixture.service("shop_web").spec().task.container.mounts[0].source, first);
        assert_eq!(changes(&fixture.deploy(version(code)).unwrap()), [""; 0]);
        fixture.remove().unwrap();
    }
}
