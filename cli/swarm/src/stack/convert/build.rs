//! Converts the `build` sections of services to the arguments of `docker build`. `swarm stack deploy --build` runs it.

use std::collections::BTreeMap;
use std::path::Path;

use super::value::StackValue;
use super::{StackContext, pre_start, service_key};
use crate::stack::normalize::{absolute, is_remote_context};

/// An image that is built for one or several services of the stack.
#[derive(Clone, Debug, PartialEq)]
pub struct ImageBuild {
    /// Name of the image: `image` in the Compose file, or else the name that Docker Compose would select.
    pub image: String,
    /// Names in the cluster, such as `shop_web`, of the services whose `build` section describes this image.
    pub services: Vec<String>,
    /// Arguments after `docker build`, without `--tag` for `image`. The last argument is the build context.
    pub arguments: Vec<String>,
    /// Values of build arguments. `docker build` reads them from its environment, because other users of the machine
    /// can see the arguments of a process.
    pub variables: BTreeMap<String, String>,
    /// Content of the Dockerfile if the Compose file contains it. `docker build` reads it from standard input.
    pub dockerfile: Option<String>,
}

impl ImageBuild {
    /// Returns the name of the image with its tag, as the specs contain it.
    pub fn tagged(&self) -> String {
        crate::parse::image::parse(&self.image).map_or(self.image.clone(), |image| image.tagged())
    }

    /// Returns `true` if one run of `docker build` can create both images.
    pub fn has_same_source(&self, other: &Self) -> bool {
        (&self.arguments, &self.variables, &self.dockerfile)
            == (&other.arguments, &other.variables, &other.dockerfile)
    }
}

/// Returns the name of the service's image. If a service with a `build` section has no `image`, returns the name that
/// Docker Compose would select.
pub fn image(stack: &StackContext<'_>, key: &str, service: StackValue<'_>) -> String {
    match service.text("image") {
        image if image.is_empty() && service.section("build").exists() => {
            format!("{}-{}", stack.name, service_key(key)).to_lowercase()
        }
        image => image,
    }
}

/// Returns the images to build. Services with the same image name and the same `build` section share one build. The
/// same name with different `build` sections is an error.
pub fn builds(stack: &StackContext<'_>) -> Vec<ImageBuild> {
    let mut builds: Vec<(ImageBuild, StackValue<'_>)> = Vec::new();
    for (key, service) in stack.file.section("services").members() {
        let build = service.section("build");
        if !build.exists() {
            continue;
        }
        let image = image(stack, key, service);
        let name = stack.service_name(key);
        let steps = pre_start::jobs_with_same_image(stack, key, service);
        match builds.iter_mut().find(|(other, _)| other.image == image) {
            None => {
                let mut variables = variables(stack, build);
                let arguments = arguments(stack, service, build, &variables);
                variables.retain(|name, _| !configures_docker(name));
                let dockerfile = dockerfile(build);
                let services = [name].into_iter().chain(steps).collect();
                let build_image = ImageBuild { image, services, arguments, variables, dockerfile };
                builds.push((build_image, build));
            }
            Some((other, same)) if same.is_same(build) => {
                other.services.extend([name].into_iter().chain(steps))
            }
            Some((other, _)) => {
                let first = &other.services[0];
                let text = format!(
                    "the services `{first}` and `{name}` build different images with the name `{image}`. Set \
                     different names in `image`"
                );
                service.error("build", text);
            }
        }
    }
    builds.into_iter().map(|(build, _)| build).collect()
}

fn dockerfile(build: StackValue<'_>) -> Option<String> {
    Some(build.text("dockerfile_inline")).filter(|text| !text.is_empty())
}

/// Returns the build arguments that have a value. An argument without a value in the Compose file gets the value of the
/// variable with the same name in the environment or in `.env`. If this variable is not set, the Dockerfile's default
/// applies.
fn variables(stack: &StackContext<'_>, build: StackValue<'_>) -> BTreeMap<String, String> {
    let members = build.section("args").members().into_iter();
    let variables = members.filter_map(|(name, value)| {
        let value = value.as_text().or_else(|| stack.variables.get(name).map(String::as_str))?;
        Some((name.to_owned(), value.to_owned()))
    });
    variables.collect()
}

/// Returns `true` for environment variables that `docker` reads itself. A build argument with such a name is passed on
/// the command line instead, so that it does not change the settings of `docker`.
fn configures_docker(variable: &str) -> bool {
    matches!(variable, "PATH" | "HOME") || variable.starts_with("DOCKER_")
}

fn arguments(
    stack: &StackContext<'_>,
    service: StackValue<'_>,
    build: StackValue<'_>,
    variables: &BTreeMap<String, String>,
) -> Vec<String> {
    let mut arguments = Vec::new();
    let mut add = |option: &str, value: String| {
        if !value.is_empty() {
            arguments.push(format!("--{option}={value}"));
        }
    };
    let context = build.text("context");
    match build.text("dockerfile") {
        _ if dockerfile(build).is_some() => add("file", "-".into()),
        file if file.is_empty() || is_remote_context(&context) => add("file", file),
        file => add("file", absolute(Path::new(&context), None, &file)),
    }
    for (name, value) in variables {
        add("build-arg", if configures_docker(name) { format!("{name}={value}") } else { name.clone() });
    }
    for (key, option) in [("labels", "label"), ("additional_contexts", "build-context")] {
        build.pairs(key).into_iter().for_each(|(name, value)| add(option, format!("{name}={value}")));
    }
    let lists = [
        ("tags", "tag"),
        ("extra_hosts", "add-host"),
        ("cache_from", "cache-from"),
        ("cache_to", "cache-to"),
        ("no_cache_filter", "no-cache-filter"),
        ("ssh", "ssh"),
    ];
    for (key, option) in lists {
        build.texts(key).into_iter().for_each(|value| add(option, value));
    }
    for key in ["target", "network", "isolation"] {
        add(key, build.text(key));
    }
    add("shm-size", build.text("shm_size"));
    for (key, option) in [("no_cache", "no-cache"), ("pull", "pull")] {
        add(option, if build.flag(key) == Some(true) { "true".into() } else { String::new() });
    }
    for (name, limit) in build.section("ulimits").members() {
        let value = match limit.as_text() {
            Some(both) => both.to_owned(),
            None => format!("{}:{}", limit.text("soft"), limit.text("hard")),
        };
        add("ulimit", format!("{name}={value}"));
    }
    for secret in build.items("secrets") {
        add("secret", secret_option(stack, secret));
    }
    let platforms = build.texts("platforms");
    if platforms.len() > 1 {
        build.error("platforms", "select one platform: the Docker Engine keeps only one version of an image");
    }
    add("platform", platforms.first().cloned().unwrap_or_else(|| service.text("platform")));
    arguments.push(context);
    arguments
}

/// Returns the value of `docker build --secret` for a secret of the build. `docker` reads the secret from the file or
/// the environment variable that the Compose file specifies.
fn secret_option(stack: &StackContext<'_>, grant: StackValue<'_>) -> String {
    let source = grant.text("source");
    let secret = stack.file.section("secrets").section(&source);
    let id = Some(grant.text("target")).filter(|target| !target.is_empty()).unwrap_or(source.clone());
    match (secret.text("file"), secret.text("environment")) {
        (file, _) if !file.is_empty() => format!("id={id},src={file}"),
        (_, variable) if !variable.is_empty() => format!("id={id},env={variable}"),
        _ => {
            let text = format!("the secret `{source}` of a build needs `file` or `environment` in `secrets`");
            grant.error("source", text);
            String::new()
        }
    }
}
