//! Creates the spec of the service for a one-off task, from the options and from the service in `--like`.

use std::ffi::{OsStr, OsString};

use model::engine_api::service::{Service, ServiceSpec};
use model::object::stack_access::stack_in_labels;
use model::random::{Random, SystemRandom};

use super::{Args, inherit};
use crate::client::{ApiClient, escape};
use crate::command::service::flags::container::CredentialSpecArg;
use crate::command::service::flags::extra::RuntimeArg;
use crate::command::service::flags::merge;
use crate::command::service::flags::removals::RemoveFlags;
use crate::command::service::{lookups, registry_auth};
use crate::exit::CommandFailure;
use crate::parse::{environment, image};
use crate::service_spec::one_off::{one_off, one_off_like};
use crate::service_spec::{self, setting_error};

/// Maximum length of the part of a generated service name that comes from the name of an image, service or program.
const NAME_SOURCE_CHARACTERS_MAX: usize = 40;

/// Request that creates the service.
pub struct CreateRequest {
    pub path: String,
    pub spec: ServiceSpec,
    pub registry_auth: Option<String>,
    /// `true` if the user has specified only one argument in addition to `--like`. This argument is treated as an
    /// image, but can also be a command for which the user has forgotten the `--`.
    pub may_lack_separator: bool,
}

pub async fn request(args: &Args, client: &ApiClient) -> anyhow::Result<CreateRequest> {
    let original = match &args.like {
        Some(service) => {
            let path = format!("/services/{}?insertDefaults=false", escape(service));
            Some(client.get::<Service>(&path).await?)
        }
        None => None,
    };
    let is_separated = follows_separator(std::env::args_os(), args.what.len());
    let what = WhatToRun::new(args, original.as_ref().map(|service| &service.spec), is_separated)?;
    let mut spec = new_spec(args, original.as_ref().map(|service| &service.spec), &what)?;
    if let Some(original) = &original {
        inherit::payload_versions(client, &mut spec, &original.spec.name).await?;
    } else if args.name.is_none() {
        inherit::own_stack(client, &mut spec.name).await;
    }

    let mut items = args.items.clone();
    let mut variables = Vec::new();
    for path in &args.env_files.env_files {
        variables.extend(environment::file(path).map_err(setting_error)?);
    }
    items.env = environment::merge(variables.into_iter().chain(items.env));
    let credential_config = match &args.container.credential_spec {
        Some(CredentialSpecArg(Some(("Config", name)))) => Some(name.as_str()),
        _ => None,
    };
    let resolved = lookups::resolve(client, &items, &RemoveFlags::default(), credential_config).await?;
    merge::apply(&mut spec, &items, &RemoveFlags::default(), &resolved)?;

    let image = service_spec::container(&mut spec).image.clone();
    let registry_auth =
        if args.image.with_registry_auth { Some(registry_auth::for_image(&image).await?) } else { None };
    // Only add the digest to an image that the user has specified. `--like` copies the image reference of the other
    // service, which normally contains the digest already. If the digest is unknown, print no warning, because a single
    // task cannot run different versions of an image.
    if what.image.is_some()
        && args.image.resolves(&image)
        && let Some(pinned) = lookups::find(client, &image, registry_auth.as_deref()).await?
    {
        lookups::put_pinned(&mut spec, &pinned);
    }
    let path = match &original {
        Some(service) => format!("/services/create?registryAuthFrom={}", escape(&service.id)),
        None => "/services/create".to_owned(),
    };
    let may_lack_separator = original.is_some() && what.image.is_some() && what.command.is_empty();
    Ok(CreateRequest { path, spec, registry_auth, may_lack_separator })
}

/// The image and the command that the user has specified.
#[derive(Debug, PartialEq, Eq)]
struct WhatToRun<'a> {
    image: Option<&'a str>,
    command: &'a [String],
    is_process: bool,
}

impl<'a> WhatToRun<'a> {
    /// Splits the arguments into the image and the command. `original` is the spec of the service in `--like`.
    /// `is_separated` is `true` if `--` precedes the arguments: with `--like`, they are then a command without an
    /// image.
    fn new(args: &'a Args, original: Option<&ServiceSpec>, is_separated: bool) -> anyhow::Result<Self> {
        let is_process = match args.extra.runtime {
            Some(runtime) => runtime == RuntimeArg::Process,
            None => original.is_some_and(|spec| spec.task_template.runtime == RuntimeArg::Process.as_str()),
        };
        if is_process && (args.interactive || args.container.tty == Some(true)) {
            let text = "process tasks have no standard input and no terminal. Omit --interactive and --tty";
            return Err(CommandFailure::usage(text).into());
        }
        let has_image = !is_process && (original.is_none() || !is_separated);
        match args.what.split_first() {
            Some((image, command)) if has_image => Ok(Self { image: Some(image), command, is_process }),
            None if original.is_none() => {
                let text = "\"swarm run\" requires at least 1 argument: the image. See 'swarm run --help'";
                Err(CommandFailure::usage(text).into())
            }
            _ => Ok(Self { image: None, command: &args.what, is_process }),
        }
    }
}

/// Returns `true` if the user has written `--` directly before the last `count` arguments of the command line.
/// `arguments` is the complete command line, because clap removes the `--` from the arguments that it has parsed.
fn follows_separator(arguments: impl Iterator<Item = OsString>, count: usize) -> bool {
    let arguments: Vec<OsString> = arguments.collect();
    let before = arguments.len().checked_sub(count + 1).and_then(|index| arguments.get(index));
    count > 0 && before.is_some_and(|argument| argument == OsStr::new("--"))
}

/// Builds the spec from the service in `--like`, if any, and from the options that need no requests to the daemon.
fn new_spec(
    args: &Args,
    original: Option<&ServiceSpec>,
    what: &WhatToRun<'_>,
) -> anyhow::Result<ServiceSpec> {
    let name = match &args.name {
        Some(name) => name.clone(),
        None => {
            // Find the stack of the original service, because names in an operator's stack must begin
            // with the stack name.
            let stack = original.and_then(|spec| {
                stack_in_labels(&spec.labels).or_else(|| Some(spec.name.rsplit_once('_')?.0))
            });
            let original = original.map(|spec| spec.name.as_str());
            let program = what.command.first().map(String::as_str);
            let source = original.or(what.image).or(program).unwrap_or_default();
            let name = generated_name(source, &mut SystemRandom);
            match stack {
                Some(stack) => name.replacen(&format!("run-{stack}_"), &format!("{stack}_run-"), 1),
                None => name,
            }
        }
    };
    let mut spec = match original {
        Some(original) => one_off_like(&name, original),
        None => one_off(&name),
    };
    if what.image.is_some() {
        // Remove the settings of the service in `--like` that belong to its image, so that the other image runs with
        // its own default program.
        let container = service_spec::container(&mut spec);
        container.command.clear();
        container.args.clear();
        if let Some(placement) = &mut spec.task_template.placement {
            placement.platforms.clear();
        }
    }
    args.container.apply(&mut spec);
    args.resources.apply(&mut spec);
    args.extra.apply(&mut spec);
    let container = service_spec::container(&mut spec);
    container.open_stdin = args.interactive;
    if let Some(written) = what.image {
        container.image = image::parse(written).map_or_else(|| written.to_owned(), |image| image.tagged());
    }
    match what.command.split_first() {
        // A process task has no image. Its first argument is the program, which takes the place of an image's
        // entrypoint.
        Some((program, rest)) if what.is_process && args.container.entrypoint.is_none() => {
            container.command = vec![program.clone()];
            container.args = rest.to_vec();
        }
        Some(_) => container.args = what.command.to_vec(),
        None => {}
    }
    Ok(spec)
}

/// Returns a name such as `run-nginx-x3k9w2` for the service of a one-off task. `source` is the name of the image, of
/// the service in `--like`, or of the program.
fn generated_name(source: &str, random: &mut dyn Random) -> String {
    const LETTERS: &[u8; 32] = b"abcdefghijkmnopqrstuvwxyz2345678";
    let source = source.rsplit('/').next().unwrap_or_default();
    let source = source.split([':', '@']).next().unwrap_or_default();
    let is_valid = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    let source = source.chars().map(|letter| if is_valid(letter) { letter } else { '-' });
    let source: String = source.take(NAME_SOURCE_CHARACTERS_MAX).collect();
    let mut bytes = [0; 6];
    random.fill(&mut bytes);
    let suffix = bytes.map(|byte| char::from(LETTERS[usize::from(byte) % LETTERS.len()]));
    format!("run-{source}-{}", suffix.iter().collect::<String>())
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;
    use model::random::SeededRandom;

    use super::*;
    use crate::arguments::{self, Arguments, Command};

    fn parse(words: &[&str]) -> Args {
        let words = ["swarm", "run"].into_iter().chain(words.iter().copied());
        let matches = arguments::tree().try_get_matches_from(words).expect("valid command");
        match Arguments::from_arg_matches(&matches).expect("valid command").command {
            Command::Run(args) => *args,
            other => panic!("unexpected command: {other:?}"),
        }
    }

    #[test]
    fn image_and_command_are_unambiguous() {
        let mut process = ServiceSpec::default();
        process.task_template.runtime = "process".into();
        let (container, process) = (Some(ServiceSpec::default()), Some(process));
        #[rustfmt::skip]
        let cases: [(&[&str], _, Option<&str>, &[&str]); 9] = [ // arguments, other service, image, command
            (&["nginx"],                             &None,      Some("nginx"), &[]),
            (&["--rm", "nginx", "ls", "-l", "--rm"], &None,      Some("nginx"), &["ls", "-l", "--rm"]),
            (&["--", "nginx", "ls"],                 &None,      Some("nginx"), &["ls"]),
            (&["--like", "web"],                     &container, None,          &[]),
            (&["--like", "web", "--", "ls", "-l"],   &container, None,          &["ls", "-l"]),
            (&["--like", "web", "nginx", "ls"],      &container, Some("nginx"), &["ls"]),
            (&["--like", "web", "nginx", "--", "x"], &container, Some("nginx"), &["--", "x"]),
            (&["--like", "web", "ls", "-l"],         &process,   None,          &["ls", "-l"]),
            (&["--runtime", "process", "ls", "-l"],  &None,      None,          &["ls", "-l"]),
        ];
        for (words, original, image, command) in cases {
            let args = parse(words);
            let is_separated = follows_separator(words.iter().map(OsString::from), args.what.len());
            let what = WhatToRun::new(&args, original.as_ref(), is_separated).expect("valid command");
            let command: Vec<String> = command.iter().map(|word| (*word).to_owned()).collect();
            assert_eq!((what.image, what.command), (image, command.as_slice()), "{words:?}");
        }
        for invalid in [&["--rm"][..], &["-i", "--runtime", "process", "sh"]] {
            assert!(WhatToRun::new(&parse(invalid), None, false).is_err(), "{invalid:?}");
        }
    }

    #[test]
    fn options_replace_the_settings_of_the_other_service() {
        let original = serde_json::json!({
            "Name": "web", "TaskTemplate": {
                "ContainerSpec": {
                    "Image": "shop:1", "Command": ["/entry"], "Args": ["serve"], "User": "app", "Dir": "/app",
                },
                "Placement": {"Platforms": [{"OS": "linux"}]},
            },
        });
        let original: ServiceSpec = serde_json::from_value(original).expect("valid spec");
        type Case<'a> = (&'a [&'a str], bool, &'a str, &'a [&'a str], &'a str);
        #[rustfmt::skip]
        let cases: [Case<'_>; 4] = [ // arguments, follow a `--`, image, arguments, user
            (&["--like", "web"],                             false, "shop:1", &["serve"],              "app"),
            (&["--like", "web", "--", "rake", "db:migrate"], true,  "shop:1", &["rake", "db:migrate"], "app"),
            (&["--like", "web", "-u", "root", "shop:2"],     false, "shop:2", &[],                     "root"),
            (&["--like", "web", "shop:2", "rake"],           false, "shop:2", &["rake"],               "app"),
        ];
        for (words, is_separated, image, command, user) in cases {
            let args = parse(words);
            let what = WhatToRun::new(&args, Some(&original), is_separated).expect("valid command");
            let mut spec = new_spec(&args, Some(&original), &what).expect("valid command");
            let container = service_spec::container(&mut spec);
            assert_eq!((container.image.as_str(), container.user.as_str()), (image, user), "{words:?}");
            assert_eq!(container.args, command, "{words:?}");
            let entrypoint: &[&str] = if image == "shop:1" { &["/entry"] } else { &[] };
            assert_eq!(container.command, entrypoint, "{words:?}");
            assert_eq!(container.dir, "/app");
            assert!(spec.name.starts_with("run-web-"), "{}", spec.name);
        }
    }

    #[test]
    fn generated_names_are_valid_service_names() {
        let long = "a".repeat(100);
        #[rustfmt::skip]
        let cases = [
            ("nginx", "run-nginx-"), ("r.example:5000/team/my.app:1.2@sha256:00", "run-my-app-"), ("/bin/sh", "run-sh-"), ("shop_web", "run-shop_web-"),
            (long.as_str(), "run-aaaa"),
        ];
        for (source, start) in cases {
            let name = generated_name(source, &mut SeededRandom::new(1, "names"));
            assert!(name.starts_with(start) && name.len() <= 63, "{source}: {name}");
        }
    }
}
