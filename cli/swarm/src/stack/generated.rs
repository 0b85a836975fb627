//! Finds single files that one service creates for another one. They cannot reach it, because the content of a single
//! file and of a secret is read during the deployment (G5).

use std::path::{Path, PathBuf};

use model::engine_api::stack::StackDeployRequest;
use model::policy::Labels;
use model::policy::stack::MountChoice;

use super::yaml_node::YamlNode;
use super::{ChosenPath, DeployedStack, LoadedStack, LocalContent, Project, members, service_key};

/// The file of a secret or config, for one service that uses it.
pub struct PayloadFile {
    kind: &'static str,
    name: String,
    file: PathBuf,
    service: String,
}

pub fn payload_files(loaded: &LoadedStack, stack: &str) -> Vec<PayloadFile> {
    let mut files = Vec::new();
    for (key, service) in members(&loaded.file, "services") {
        for (section, kind) in [("secrets", "secret"), ("configs", "config")] {
            files.extend(service.get(section).map_or(&[][..], YamlNode::items).iter().filter_map(|grant| {
                let name = grant.text_of("source")?;
                let file = loaded.file.get(section)?.get(name)?.text_of("file")?.into();
                Some(PayloadFile {
                    kind,
                    name: name.into(),
                    file,
                    service: format!("{stack}_{}", service_key(key)),
                })
            }));
        }
    }
    files
}

impl Project {
    /// Reports the files that a service probably generates as errors, and returns warnings about the others.
    pub(super) fn check_generated_files(
        &mut self,
        request: &StackDeployRequest,
        deployed: &DeployedStack,
        chosen: &[ChosenPath],
    ) -> Vec<String> {
        let mut warnings = Vec::new();
        let payloads = std::mem::take(&mut self.payload_files);
        for current @ ChosenPath { path, .. } in
            chosen.iter().filter(|current| current.path.labelled.is_none())
        {
            if let Some(writer) = generator(request, current).filter(|_| deployed.choice(path).is_none()) {
                let text = format!(
                    "does not exist yet, and {writer} may create it. If it is a file, mount its folder instead. If it is a \
                     folder, create it in the project"
                );
                self.error(path, &text);
            }

            for payload in
                payloads.iter().filter(|payload| payload.file.starts_with(&path.source) && path.shown != "/")
            {
                let PayloadFile { kind, name, service, .. } = payload;
                for (writer, _) in
                    path.users.iter().filter(|(user, mount)| !mount.read_only && user != service)
                {
                    let text = format!(
                        "contains the file of the {kind} {name}. If {writer} changes it, {service} keeps the old value. \
                         Create the file before the deployment and add `:ro`, or mount the folder instead of the {kind}"
                    );
                    // A mount of the whole project (`.`) only causes a warning, because many services
                    // mount it just for the code.
                    if *kind == "secret" && path.shown != "." && starts_after(request, service, writer) {
                        self.error(path, &text);
                    } else {
                        warnings.push(format!("{} {text}", path.shown));
                    }
                }
            }
        }
        warnings
    }
}

/// Returns the service that can create a missing path as a file. Otherwise, Docker would also create a folder.
fn generator<'a>(
    request: &StackDeployRequest,
    ChosenPath { path, content, choice }: &'a ChosenPath,
) -> Option<&'a str> {
    let has_extension = Path::new(&path.source).extension().is_some_and(|extension| extension != "d");
    let is_awaited = |writer: &str| path.users.iter().any(|(user, _)| starts_after(request, user, writer));
    let writers = path.outer_mounts.iter().filter(|outer| !outer.nested.read_only);
    let mut others = writers.filter(|outer| path.users.iter().all(|(user, _)| *user != outer.service));
    let writer = others.find(|outer| has_extension || is_awaited(&outer.service))?;
    (*content == LocalContent::Missing && *choice != MountChoice::Host).then_some(&writer.service)
}

/// Returns `true` if a service waits for `earlier`, directly or through further services.
fn starts_after(request: &StackDeployRequest, service: &str, earlier: &str) -> bool {
    let mut left: Vec<_> = request.services.iter().map(|service| &service.spec).collect();
    let mut awaited = vec![service.to_owned()];
    while let Some(index) = left.iter().position(|spec| awaited.contains(&spec.name)) {
        let labels = Labels::from(left.swap_remove(index).labels.clone());
        awaited.extend(
            labels.policy().dependencies.iter().flat_map(|dependency| dependency.full_names(&labels)),
        );
    }
    awaited[1..].iter().any(|name| name == earlier)
}
