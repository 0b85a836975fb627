//! Tests of services that share paths of the nodes.

use std::path::Path;

use model::object::placement::Constraint;
use model::object::volume::local_data;
use model::object::{
    LocalData, Node, NodeAvailability, NodeId, NodeRole, ServiceSpec, VolumeCopy, VolumeCopyId,
};
use proptest::prelude::*;

use model::wire::volumes::PathContent;

use super::super::host_paths::FoundPaths;
use super::*;

/// Places one service for each mount (`/path` or `/path:ro`). `records` contains the folders that the stack has used,
/// with their nodes. `nodes` contains the paths that each node has.
fn placed(mounts: &[&str], records: &[(&str, u128)], nodes: [&str; 2]) -> Result<Vec<ServiceSpec>, ApiError> {
    let mut tables = Tables::default();
    for (id, (path, node)) in (1..).zip(records) {
        let mut copy = VolumeCopy::new(VolumeCopyId(id), LocalData::Folder(path.to_string()), NodeId(*node));
        copy.users.insert("shop_old".into(), [1].into());
        tables.set(copy.id, Some(Arc::new(copy)));
    }
    let service = |(index, text): (usize, &&str)| {
        let source = text.trim_end_matches(":ro");
        let mount = json!({"Type": "bind", "Source": source, "Target": "/x", "ReadOnly": source != *text});
        json!({"Spec": {"Name": format!("shop_{index}"), "TaskTemplate": {"ContainerSpec": {"Image": "i", "Mounts": [mount]}}}})
    };
    let request = json!({"Services": mounts.iter().enumerate().map(service).collect::<Vec<_>>()});
    let mut content = StackContent::from_request(STACK, serde_json::from_value(request).unwrap())?;
    let paths =
        nodes.map(|paths| Some(paths.split(' ').map(|path| (path.into(), PathContent::Other)).collect()));
    let found: FoundPaths = (0..).map(NodeId).zip(paths).collect();
    content.place_at_host_paths(&tables, STACK, Some(&found));
    content.problems.into_result().map(|()| content.services)
}

fn folder(spec: &ServiceSpec) -> String {
    local_data(&spec.task.container).first().map_or("-", LocalData::name).into()
}

#[test]
fn groups_keep_the_folder_under_which_their_data_is_recorded() {
    type Records<'a> = &'a [(&'a str, u128)];
    #[rustfmt::skip]
    let cases: [(&[&str], Records<'_>, _); 8] = [ // mounts, records, folder of each service
        (&["/m", "/m/tv:ro"],         &[],                            Some("/m /m")),
        (&["/m:ro", "/m/tv:ro"],      &[],                            Some("- -")),
        (&["/:ro", "/tmp", "/tmp/a"], &[],                            Some("- - -")),
        (&["/m", "/m/tv"],            &[("/m/tv", 0)],                Some("/m/tv /m/tv")),
        (&["/m/tv", "/other"],        &[("/m", 0)],                   Some("/m /other")),
        (&["/m/a", "/m/b"],           &[("/m/a", 0), ("/m/b", 1)],    Some("/m/a /m/b")),
        (&["/m:ro", "/m/a", "/m/b"],  &[("/m/a", 0), ("/m/b", 0)],    Some("/m/a /m/a /m/a")),
        (&["/m:ro", "/m/a", "/m/b"],  &[("/m/a", 0), ("/m/b", 1)],    None),
    ];
    for (mounts, records, expected) in cases {
        let specs = placed(mounts, records, ["", ""]).ok();
        let folders = specs.map(|specs| specs.iter().map(folder).collect::<Vec<_>>().join(" "));
        assert_eq!(folders.as_deref(), expected, "{mounts:?} {records:?}");
    }
}

#[test]
fn groups_only_run_on_nodes_that_have_all_of_their_paths() {
    let mounts = ["/m", "/m/tv:ro"];
    for spec in placed(&mounts, &[], ["/m", "/m /m/tv"]).unwrap() {
        let constraint = Constraint::parse(&spec.task.placement.constraints[0]).unwrap();
        let fits =
            |id| constraint.matches(&Node::new(NodeId(id), NodeRole::Worker, NodeAvailability::Active));
        assert_eq!([0, 1].map(fits), [false, true], "{}", spec.name);
    }
    let error = placed(&mounts, &[("/m", 0)], ["/m", "/m /m/tv"]).unwrap_err();
    assert!(error.message.contains("no node has both its data and all of their paths"), "{}", error.message);
}

proptest! {
    #[test]
    fn services_that_share_a_host_path_have_the_same_data(
        mounts in prop::collection::vec("(/[ab]){1,3}(:ro)?", 2..6),
    ) {
        let mounts: Vec<&str> = mounts.iter().map(String::as_str).collect();
        let specs = placed(&mounts, &[], ["", ""]).unwrap();
        let path = |index: usize| Path::new(mounts[index].trim_end_matches(":ro"));
        for (writer, _) in mounts.iter().enumerate().filter(|(_, mount)| !mount.ends_with(":ro")) {
            for other in 0..mounts.len() {
                if path(writer).starts_with(path(other)) || path(other).starts_with(path(writer)) {
                    prop_assert_eq!(folder(&specs[writer]), folder(&specs[other]));
                } else if path(writer).iter().nth(1) != path(other).iter().nth(1) {
                    prop_assert_ne!(folder(&specs[writer]), folder(&specs[other]));
                }
            }
        }
    }
}

#[test]
fn files_that_are_only_shared_through_volume_options_are_refused() {
    let volume = |name: &str, options: Value| json!({"Type": "volume", "Source": name, "Target": "/d", "VolumeOptions": {"DriverConfig": {"Options": options}}});
    let bound = |name: &str| volume(name, json!({"type": "none", "o": "bind", "device": "/srv/data"}));
    let memory = |name: &str| volume(name, json!({"type": "tmpfs", "device": "tmpfs"}));
    let path = json!({"Type": "bind", "Source": "/srv/data/media", "Target": "/d", "ReadOnly": true});
    #[rustfmt::skip]
    let cases = [ // mounts of two services, is accepted
        (bound("one"),  bound("one"),  true),
        (bound("one"),  bound("two"),  false),
        (bound("one"),  path,          false),
        (memory("one"), memory("one"), false),
        (memory("one"), memory("two"), true),
    ];
    for (first, second, is_accepted) in cases {
        let service = |name: &str, mount: Value| json!({"Spec": {"Name": name, "TaskTemplate": {"ContainerSpec": {"Image": "i", "Mounts": [mount]}}}});
        let request = json!({"Services": [service("shop_db", first), service("shop_web", second)]});
        let mut content =
            StackContent::from_request(STACK, serde_json::from_value(request.clone()).unwrap()).unwrap();
        content.place_at_host_paths(&Tables::default(), STACK, None);
        let error = content.problems.into_result().err().map(|error| error.message);
        assert_eq!(error.is_none(), is_accepted, "{request}: {error:?}");
        assert!(error.is_none_or(|message| message.contains("driver_opts")));
    }
}
