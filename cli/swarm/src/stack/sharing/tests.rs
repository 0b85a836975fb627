//! Tests of paths that several services mount. The project is `/p/q`, and the services are `s0`, `s1` and so on.

use std::collections::BTreeMap;
use std::path::PathBuf;

use model::engine_api::service::ServiceSpec;
use model::policy::stack::PROJECT_LABEL;
use proptest::prelude::*;

use super::*;
use crate::stack::{ConvertedStack, PathVolume, StackRequest, Variables, load, to_request};

/// Deploys one service for each list of mounts. Paths that end with `.ini` are files, `.db` databases, and `.new`
/// missing. All other paths have `content`. A word without a colon is the value of the label `swarm.mounts`.
fn deploy(
    services: &[&str],
    content: LocalContent,
    deployed: &DeployedStack,
) -> Result<DeployedStack, String> {
    let mut text = String::from("services:\n");
    for (index, words) in services.iter().enumerate() {
        let (mounts, label): (Vec<_>, Vec<_>) = words.split(' ').partition(|word| word.contains(':'));
        let label = label.first().map(|value| format!("swarm.mounts: '{value}'")).unwrap_or_default();
        text += &format!("  s{index}: {{image: x, volumes: {mounts:?}, deploy: {{labels: {{{label}}}}}}}\n");
    }
    let request = StackRequest {
        folder: Path::new("/p/q"),
        files: &["compose.yaml".into()],
        env_files: &[],
        profiles: &[],
        environment: &Variables::new(),
        interpolate: true,
        strict: true,
        read: &|path| Ok(path.ends_with("compose.yaml").then(|| text.clone())),
    };
    let ConvertedStack { mut request, mut project, .. } =
        to_request(&load(&request).unwrap(), "shop", &|_| Ok(None)).unwrap();
    let choose = |path: ProjectPath| {
        let content = match path.source.rsplit('.').next() {
            Some("ini") => LocalContent::File,
            Some("db") => LocalContent::DataFile,
            Some("new") => LocalContent::Missing,
            _ => content,
        };
        ChosenPath { choice: path.choice(deployed, content).unwrap_or(path.choice_for_code()), path, content }
    };
    let mut chosen: Vec<_> = project.paths(&request).into_iter().map(choose).collect();
    project.share(&mut request, deployed, &mut chosen);
    project.check_links(&chosen, |path| Some(path.replace("/link", "/data").into()));
    project.result().map_err(|error| error.to_string())?;
    // Project files stay bind mounts with another kind, because the names of their folders are slow to compute.
    for ChosenPath { path, choice, .. } in &chosen {
        match choice {
            Data | Shared => project.mount_volume(
                &mut request,
                path,
                PathVolume { name: path.volume_name(*choice), ..PathVolume::default() },
            ),
            Files => mark_as_files(&mut request, path),
            Host => {}
        }
    }
    let services = request.services.into_iter().map(|service| service.spec).collect();
    Ok(DeployedStack { services, ..DeployedStack::default() })
}

fn mark_as_files(request: &mut StackDeployRequest, path: &ProjectPath) {
    let containers =
        request.services.iter_mut().flat_map(|service| &mut service.spec.task_template.container_spec);
    for mount in containers.flat_map(|container| &mut container.mounts) {
        if mount.source == path.source {
            mount.kind = "project".into();
            mount
                .volume_options
                .get_or_insert_default()
                .labels
                .insert(PROJECT_LABEL.into(), path.shown.clone());
        }
    }
}

/// Describes the mounts of all services, such as `/x=data /x/m=data.m | /y=data.m`.
fn layout(stack: &DeployedStack) -> String {
    let describe = |mount: &Mount| {
        let volume = mount.source.strip_prefix("shop_").and_then(|name| name.split('-').next());
        format!("{}={}", mount.target, volume.unwrap_or(&mount.kind))
    };
    let service = |spec| mounts(spec).map(describe).collect::<Vec<_>>().join(" ");
    stack.services.iter().map(service).collect::<Vec<_>>().join(" | ")
}

fn check(result: Result<DeployedStack, String>, expected: Result<&str, &str>) {
    match (result.as_ref().map(layout), expected) {
        (Err(error), Err(part)) => assert!(error.contains(part), "{error}"),
        (result, expected) => assert_eq!(result.as_deref().ok(), Some(expected.unwrap()), "{result:?}"),
    }
}

#[test]
fn shared_folders_become_volumes_and_single_files_are_copied_or_refused() {
    #[rustfmt::skip]
    let cases = [
        (["./d:/x", "./d/:/y"],                     Ok("/x=d | /y=d")),
        (["./d:/x:ro", "./d:/y:ro"],                Ok("/x=project | /y=project")),
        ([".:/x", "./d/m:/y:ro"],                   Ok("/x=project /x/d/m=d.m | /y=d.m")),
        (["./d:/x /x=host", "./d/m:/y:ro"],         Ok("/x=bind | /y=bind")),
        (["./d:/x", "./d/m:/y /y=host"],            Ok("/x=project /x/m=bind | /y=bind")),
        (["/:/x:ro", "./d:/y"],                     Ok("/x=bind | /y=project")),
        (["/p:/x:ro", "./d:/y"],                    Err("./d is inside the host path /p, but shop_s0")),
        (["./a.ini:/x", "./a.ini:/y:ro"],           Ok("/x=project | /y=project")),
        ([".:/x ./d:/y", "./e:/y:ro"],              Ok("/x=project /y=d /x/d=d /x/e=e | /y=e")),
        ([".:/x", "./a.ini:/y:ro"],                 Ok("/x=project /x/a.ini=project | /y=project")),
        (["./a.db:/x", "./a.db:/y:ro"],             Err("./a.db is a database")),
        (["./d:/x", "./d/a.new:/y"],                Err("./d/a.new does not exist yet, and shop_s0 may create it")),
        ([".:/x", "./a.ini:/y:ro /y=files"],        Ok("/x=project | /y=project")),
    ];
    for (services, expected) in cases {
        check(deploy(&services, LocalContent::Folder, &DeployedStack::default()), expected);
    }
}

#[test]
fn link_to_a_data_folder_is_refused() {
    let deployed =
        deploy(&["./data:/d /d=data", "./link/media:/d:ro"], LocalContent::Folder, &DeployedStack::default());
    check(deployed, Err("through a symbolic link"));
}

#[test]
fn later_deployments_keep_the_data_or_are_refused() {
    #[rustfmt::skip]
    let cases: [(&[&str], &[&str], _); 8] = [ // first deployment, second deployment, result
        (&["./d/m:/y"],           &["./d/m:/y", "./d:/x"],         Ok("/y=d.m | /x=d /x/m=d.m")),
        (&["./d/m:/y", "./d:/x"], &["./d/m:/y:ro"],                Ok("/y=d.m")),
        (&["./d:/x", "./d/m:/y"], &["./d:/x ./d/m:/x/m"],          Ok("/x=d /x/m=d.m")),
        (&["./d:/x", "./d/m:/y"], &["./d:/x"],                     Err("./d has a subfolder whose data is in the volume shop_d.m-")),
        (&["./d/m:/y"],           &[".:/x:ro"],                    Err(". has a subfolder whose data")),
        (&["./d:/x"],             &["./d:/x", "./d/m:/y:ro"],      Err("./d/m is a part of the volume shop_d-")),
        (&["./d:/x"],             &["./d:/x", "./d/m:/y /y=data"], Ok("/x=d /x/m=d.m | /y=d.m")),
        (&["./dm:/x"],            &["./d:/x"],                     Ok("/x=d")),
    ];
    for (first, second, expected) in cases {
        let running = deploy(first, LocalContent::Missing, &DeployedStack::default()).unwrap();
        let data = running.volumes().into_iter().map(Into::into).collect();
        let removed = DeployedStack { data, ..DeployedStack::default() };
        for deployed in [running, removed] {
            check(deploy(second, LocalContent::Missing, &deployed), expected);
        }
    }
}

/// Returns the mount that a container uses for a path, and the rest of the path.
fn resolve<'a>(mounts: &'a [Mount], path: &Path) -> Option<(&'a Mount, PathBuf)> {
    let outer = mounts.iter().filter(|mount| path.starts_with(&mount.target));
    let mount = outer.max_by_key(|mount| Path::new(&mount.target).iter().count())?;
    Some((mount, path.strip_prefix(&mount.target).ok()?.into()))
}

/// One location of a file in a container.
struct FileView {
    service: usize,
    is_writable: bool,
    /// Identifies the file on one machine.
    on_machine: PathBuf,
    /// Identifies the file in the cluster.
    in_cluster: PathBuf,
}

/// Looks up the file `f` in each folder of the containers, once with the mounts of the Compose file and once with the
/// deployed mounts.
fn file_views(services: &[Vec<Mount>], deployed: &[ServiceSpec]) -> Vec<FileView> {
    let mut folders = vec![PathBuf::from("/")];
    for index in 0..31 {
        folders.extend(["a", "b"].map(|name| folders[index].join(name)));
    }
    let mut views = Vec::new();
    for (service, original) in services.iter().enumerate() {
        let converted: Vec<Mount> = mounts(&deployed[service]).cloned().collect();
        for file in folders.iter().map(|folder| folder.join("f")) {
            let Some((mount, rest)) = resolve(original, &file) else { continue };
            let (store, rest_in_store) = resolve(&converted, &file).unwrap();
            assert_eq!(store.read_only, mount.read_only);
            let store = match store.kind.as_str() {
                "project" => format!("copy of {service} at {}", store.target.replace('/', "-")),
                _ => store.source.clone(),
            };
            views.push(FileView {
                service,
                is_writable: !mount.read_only,
                on_machine: Path::new(&mount.source).join(rest),
                in_cluster: Path::new(&store).join(rest_in_store),
            });
        }
    }
    views
}

fn any_services() -> impl Strategy<Value = Vec<Vec<Mount>>> {
    let mounts = prop::collection::btree_map("(/[ab]){1,2}", (r"\.(/[ab]){0,3}", any::<bool>()), 1..3);
    let convert = |mounts: BTreeMap<String, (String, bool)>| {
        let mount = |(target, (source, read_only))| Mount { source, target, read_only, ..Mount::default() };
        mounts.into_iter().map(mount).collect()
    };
    prop::collection::vec(mounts.prop_map(convert), 2..4)
}

proptest! {
    #[test]
    fn services_see_the_same_file_exactly_if_they_would_on_one_machine(
        services in any_services(),
        content in prop::sample::select(vec![LocalContent::Missing, LocalContent::Folder]),
    ) {
        let word = |mount: &Mount| {
            format!("{}:{}:{}", mount.source, mount.target, if mount.read_only { "ro" } else { "rw" })
        };
        let lines: Vec<String> =
            services.iter().map(|mounts| mounts.iter().map(word).collect::<Vec<_>>().join(" ")).collect();
        let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
        // A first deployment with only folders of the project is never refused.
        let deployed = deploy(&lines, content, &DeployedStack::default()).unwrap();
        let views = file_views(&services, &deployed.services);
        for writer in views.iter().filter(|view| view.is_writable) {
            for other in views.iter().filter(|view| view.service != writer.service) {
                prop_assert_eq!(
                    writer.on_machine == other.on_machine,
                    writer.in_cluster == other.in_cluster,
                    "{:?} and {:?} with {:?}", writer.on_machine, other.on_machine, lines
                );
            }
        }
        prop_assert_eq!(&deploy(&lines, content, &deployed).unwrap().services, &deployed.services);
    }
}
