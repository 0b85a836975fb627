//! Tests of the choice between project files, data and paths of the nodes.

use model::policy::stack::MountChoice::{Data, Files, Host, Shared};

use super::LocalContent::{EmptyFolder, File, Folder, Missing, Special};
use super::*;
use crate::stack::{ConvertedStack, StackRequest, Variables, load, to_request};

/// Converts a project in `folder` whose service has one mount, and the label `swarm.mounts` unless it is empty.
fn convert(folder: &str, mount: &str, label: &str) -> (ConvertedStack, Vec<ProjectPath>) {
    let labels = if label.is_empty() { String::new() } else { format!("swarm.mounts: '{label}'") };
    let text = format!(
        "services:\n  web:\n    image: x\n    volumes: ['{mount}']\n    deploy: {{labels: {{{labels}}}}}\n"
    );
    let request = StackRequest {
        folder: Path::new(folder),
        files: &["compose.yaml".into()],
        env_files: &[],
        profiles: &[],
        environment: &Variables::from([("COMPOSE_PROJECT_NAME".into(), "shop".into())]),
        interpolate: true,
        strict: true,
        read: &|path| Ok(path.ends_with("compose.yaml").then(|| text.clone())),
    };
    let mut converted = to_request(&load(&request).unwrap(), "shop", &|_| Ok(None)).unwrap();
    let paths = converted.project.paths(&converted.request);
    (converted, paths)
}

/// Returns the cluster after a deployment of `./a:/x` from `folder` with this choice.
fn deployed(folder: &str, choice: MountChoice) -> DeployedStack {
    let (ConvertedStack { mut request, project, .. }, paths) = convert(folder, "./a:/x", "");
    match choice {
        Files => project.mount_files(&mut request, &paths[0], b"archive"),
        Data | Shared => {
            let volume =
                PathVolume { name: paths[0].volume_name(choice), has_config: true, ..PathVolume::default() };
            project.mount_volume(&mut request, &paths[0], volume)
        }
        Host => {}
    }
    DeployedStack { services: vec![request.services.remove(0).spec], ..DeployedStack::default() }
}

#[test]
fn first_deployment_chooses_by_the_content() {
    #[rustfmt::skip]
    let cases = [ // folder of the project, mount, label, content, choice
        ("/p", "./a:/x",    "",          Missing,     Some(Data)),
        ("/p", "./a:/x",    "",          EmptyFolder, Some(Data)),
        ("/p", "./a:/x:ro", "",          EmptyFolder, Some(Files)),
        ("/p", "./a:/x:ro", "",          Missing,     Some(Files)),
        ("/p", "./a:/x",    "",          File,        Some(Files)),
        ("/p", "./a:/x:ro", "",          Folder,      Some(Files)),
        ("/p", ".:/x",      "",          Folder,      None),
        ("/p", "./a:/x",    "",          Special,     Some(Host)),
        ("/p", "../a:/x",   "",          File,        Some(Host)),
        ("/p", "/p2/a:/x",  "",          Missing,     Some(Host)),
        ("/",  "/etc:/x",   "",          Folder,      Some(Host)),
        ("/p", "../a:/x",   "/x=files",  File,        Some(Files)),
        ("/p", "./a:/x",    "/x/=host",  Missing,     Some(Host)),
    ];
    for (folder, mount, label, content, expected) in cases {
        let (_, paths) = convert(folder, mount, label);
        assert_eq!(paths[0].choice(&DeployedStack::default(), content), expected, "{mount} {content:?}");
    }
}

#[test]
fn only_a_label_changes_an_earlier_choice() {
    let path = |label| convert("/p", "./a:/x", label).1.remove(0);
    for (earlier, folder) in
        [Files, Shared, Data, Host].into_iter().flat_map(|choice| [(choice, "/p"), (choice, "/other")])
    {
        let deployed = deployed(folder, earlier);
        for content in [Missing, EmptyFolder, Folder] {
            assert_eq!(path("").choice(&deployed, content), Some(earlier), "{folder} {content:?}");
        }
        assert_eq!(path("/x=files").choice(&deployed, Folder), Some(Files));
        assert_eq!(deployed.host_source(&path("")), (earlier == Host).then_some(&*format!("{folder}/a")));
        assert_eq!(deployed.has_seed(&path("")), matches!(earlier, Data | Shared));
    }
    for (data, expected) in
        [(path("").name, Data), (path("").volume_name(Shared), Shared), ("/p/a".into(), Host)]
    {
        let removed = DeployedStack { data: [data].into(), ..DeployedStack::default() };
        assert_eq!(path("").choice(&removed, Folder), Some(expected), "the data outlives the stack");
    }
}

#[test]
fn data_in_another_copy_of_the_project_is_not_forgotten() {
    #[rustfmt::skip]
    let cases = [ // folder with data, label, is forgotten
        ("/other/a",  "",        true),
        ("/other/a",  "/x=data", false),
        ("/other/ba", "",        false),
        ("/p/a",      "",        false),
    ];
    for (folder, label, expected) in cases {
        let paths = convert("/p", "./a:/x", label).1;
        let removed = DeployedStack { folders: [folder.into()].into(), ..DeployedStack::default() };
        assert_eq!(removed.forgotten_folder(&paths[0], &paths).is_some(), expected, "{folder} {label}");
    }
}

#[test]
fn project_files_become_a_volume_when_services_share_them() {
    let path = ProjectPath { is_shared: true, ..convert("/p", "./a:/x", "").1.remove(0) };
    assert_eq!(path.choice(&deployed("/p", Files), Folder), None);
    assert_eq!(path.choice_for_code(), Shared);
    assert_eq!(path.choice(&DeployedStack::default(), LocalContent::DataFolder), Some(Data));
    assert_eq!(path.choice(&deployed("/p", Host), Folder), Some(Host));
}

#[test]
fn specs_do_not_depend_on_the_place_of_the_project() {
    for choice in [Files, Data] {
        assert_eq!(deployed("/p", choice).services, deployed("/other/place", choice).services);
    }
}

#[test]
fn errors_name_the_line_of_the_mount_and_unused_labels() {
    let error = |label| convert("/p", "./a:/x", label).0.project.result().unwrap_err().to_string();
    assert!(error("/x=data,/x=host").contains("compose.yaml:4:15: ./a is labelled both as data and as host"));
    assert!(error("/y=data").contains("names /y, but no bind mount has this target"));
}
