//! `swarm stack deploy`: deploys the services, networks, secrets and configs of Compose files with one request.

use model::engine_api::node::Node;
use model::engine_api::stack::{StackDeployRequest, StackResult};
use model::engine_api::volume::VolumeCopySummary;
use model::object::AccessRole;

use super::build::BuildMode;
use super::changes::{self, Remarks};
use super::code::CodeSelection;
use super::files::FileFlags;
use super::git::{self, GitCheckout};
use super::images::{self, StackImageFlags};
use super::{confirm, grant, path, project, revisions, wait};
use crate::client::{ApiClient, escape};
use crate::command::service::flags::wait::WaitFlags;
use crate::exit::ExitReason;
use crate::output::note;
use crate::output::problem::printable;
use crate::stack::{ConvertedStack, ExternalObjects, ImageBuild};

/// Deploy a new stack or update an existing stack
///
/// Deploys the Compose file of the current directory, or the files in --compose-file. Only objects that differ from the
/// cluster are changed, either all of them or none. The command waits until all services converge. The exit
/// code is then 0. If a service fails, the stack is rolled back (2), or stays as it is if a rollback could harm data (1).
/// After --timeout (3) or Ctrl-C, the deployment continues.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm stack deploy
  swarm stack deploy --build                       # builds images on the manager, and copies them to the nodes
  swarm stack deploy --dry-run                     # the same as `swarm stack diff`
  swarm stack deploy -c compose.yaml -c compose.prod.yaml --prune shop
  docker compose config | swarm stack deploy -c - shop")]
pub struct Args {
    /// Name of the stack [default: `name` in the Compose file, or the current directory]
    pub stack: Option<String>,

    #[command(flatten)]
    pub content: StackContentFlags,

    /// Build and deploy new images for services with a `build` section [default: keep the deployed images]
    #[arg(long)]
    pub build: bool,

    /// Show what would change, but change nothing
    #[arg(long)]
    pub dry_run: bool,

    /// Do not ask before removing labels that a command has set
    #[arg(short, long)]
    pub yes: bool,

    #[command(flatten)]
    pub wait: WaitFlags,
}

/// Options that determine what a stack contains after a deployment.
#[derive(Clone, Debug, clap::Args)]
pub struct StackContentFlags {
    #[command(flatten)]
    pub files: FileFlags,

    /// Remove services that are no longer in the Compose file
    #[arg(long)]
    pub prune: bool,

    /// Role of the tasks that mount /var/run/docker.sock: viewer, operator or admin
    #[arg(long, value_name = "ROLE")]
    pub grant: Option<AccessRole>,

    #[command(flatten)]
    pub images: StackImageFlags,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let build = if args.build {
        CodeRequest::Build(if args.dry_run { BuildMode::List } else { BuildMode::Build })
    } else {
        CodeRequest::Keep
    };
    let waits_for_nodes = !args.wait.waits() || args.wait.timeout.is_some();
    let options = SendOptions {
        dry_run: args.dry_run,
        is_confirmed: args.yes,
        build,
        waits_for_nodes,
        ..SendOptions::default()
    };
    let (stack, result) = send(client, &args.content, args.stack, options).await?;
    if args.dry_run {
        return Ok(changes::print_plan(&stack, &result)?);
    }
    changes::print_changes(&stack, &result)?;
    let outcome = wait::wait(client, &args.wait, &stack, &result, None).await;
    // Only nodes know the volumes that an image declares, so this warning follows the start of the tasks.
    if let Ok(warnings) = crate::command::volume::data_warnings(client, &stack).await {
        warnings.iter().for_each(|warning| note(warning));
    }
    outcome
}

/// Which images the services with a `build` section get.
#[derive(Clone, Copy, Default, PartialEq)]
pub enum CodeRequest {
    /// The deployed images. Missing images are built.
    #[default]
    Keep,
    Build(BuildMode),
    /// The images that Docker Compose has built on this machine.
    Import,
}

#[derive(Clone, Copy, Default)]
pub struct SendOptions {
    /// Only requests the changes that a deployment would make. The daemon does not apply them.
    pub dry_run: bool,
    /// Skips the questions to the user.
    pub is_confirmed: bool,
    pub build: CodeRequest,
    pub shows_values: bool,
    /// Lets tasks wait for a node, because the user does not wait or has set a time limit.
    pub waits_for_nodes: bool,
}

/// Deploys the Compose files or, for a dry run, only requests the changes. Returns the name of the stack and the
/// daemon's response.
pub async fn send(
    client: &ApiClient,
    content: &StackContentFlags,
    stack: Option<String>,
    options: SendOptions,
) -> anyhow::Result<(String, StackResult)> {
    let (stack, converted) = content.files.convert(stack)?;

    check_external(client, &converted.external).await?;
    send_converted(client, content, stack, converted, options).await
}

/// Reports external objects and drivers that the cluster does not have, before an image is built or pulled.
async fn check_external(client: &ApiClient, external: &ExternalObjects) -> anyhow::Result<()> {
    let mut missing = Vec::new();
    for object in &external.used {
        let exists = if object.section == "volumes" {
            let copies: Vec<VolumeCopySummary> = client.get("/swarm/x/volumes").await?;
            copies.iter().any(|copy| copy.name == object.name)
        } else {
            let scope = if object.section == "networks" { "?scope=swarm" } else { "" };
            let found =
                client.get_bytes(&format!("/{}/{}{scope}", object.section, escape(&object.name))).await;
            !found.is_err_and(|error| error.exit() == ExitReason::NotFound)
        };
        missing.extend((!exists).then_some(object));
    }
    let nodes: Vec<Node> =
        if external.drivers.is_empty() { Vec::new() } else { client.get("/nodes").await? };
    external.report(&missing, &nodes)?.iter().for_each(|warning| note(&format!("warning: {warning}")));
    Ok(())
}

/// Continues `send` after the Compose files have been converted.
pub async fn send_converted(
    client: &ApiClient,
    content: &StackContentFlags,
    stack: String,
    converted: ConvertedStack,
    options: SendOptions,
) -> anyhow::Result<(String, StackResult)> {
    let ConvertedStack { mut request, builds, project, warnings, .. } = converted;
    let mut remarks = Remarks { warnings, notes: Vec::new() };
    let sent = async {
        // Ignore Git errors, because recording the commit is optional. `add_files` reports them if the
        // stack mounts paths.
        let git = GitCheckout::open(project.folder()).unwrap_or_default();
        request.release.person = git::person(project.folder());
        grant::apply(&mut request.services, content.grant)?;
        // Read the Git commit before building images, because a user can commit while the build runs.
        let commit = git.as_ref().and_then(GitCheckout::commit);
        if let Some(git) = &git {
            warn_if_behind(client, &stack, git).await?;
        }
        let mut code = select_code(client, &stack, &builds, content, options, &mut request).await?;
        let built = code.apply(&mut request, commit);
        remarks.notes.append(&mut code.notes);
        remarks
            .notes
            .extend(images::resolve(client, &stack, &content.images, &mut request.services, &built).await?);
        project::add_files(Some(client), &stack, project, &mut request, !options.dry_run, &mut remarks)
            .await?;
        post(client, content, &stack, request, options, &mut remarks).await
    };
    // Print warnings here only after a failure. After a success, they join the result, whose changes are printed first.
    let mut result = sent.await.inspect_err(|_| remarks.print_warnings())?;
    result.notes.splice(0..0, remarks.notes);
    result.warnings.splice(0..0, remarks.warnings);
    Ok((stack, result))
}

/// Warns before the build, so that the user can still interrupt a deployment that would undo the release of a colleague.
async fn warn_if_behind(client: &ApiClient, stack: &str, git: &GitCheckout) -> anyhow::Result<()> {
    let history = revisions(client, stack).await?;
    let Some(current) = history.iter().find(|revision| revision.current) else { return Ok(()) };
    let release = &current.release;
    if let Some(commit) =
        release.settings_commit.iter().chain(&release.commit).find(|commit| git.lacks(commit))
    {
        note(&printable(&format!(
            "warning: {} has deployed the commit {:.7} ({}), which this checkout does not contain. To keep its changes, \
             press Ctrl-C, and run `git pull`",
            release.person_with(&current.author),
            commit.hash,
            commit.title
        )));
    }
    Ok(())
}

async fn select_code<'a>(
    client: &'a ApiClient,
    stack: &'a str,
    builds: &'a [ImageBuild],
    content: &StackContentFlags,
    options: SendOptions,
    request: &mut StackDeployRequest,
) -> anyhow::Result<CodeSelection<'a>> {
    let mut code = CodeSelection::new(client, stack, builds);
    match options.build {
        CodeRequest::Build(_) if builds.is_empty() => {
            code.notes.push("no service has a `build` section, so there is nothing to build".into())
        }
        CodeRequest::Build(BuildMode::List) => {
            // Keep the deployed images, so that a dry run shows all other changes. Ignore an error about mixed versions
            // after a failed deployment, because a real build would replace them.
            let _ = code.keep_deployed(request).await;
            code.notes.clear();
            code.build(BuildMode::List, builds).await?;
        }
        CodeRequest::Build(mode) => code.build(mode, builds).await?,
        CodeRequest::Keep | CodeRequest::Import => {
            code.keep_deployed(request).await?;
            let missing = code.missing(&content.images, options.build == CodeRequest::Import).await?;
            code.build(if options.dry_run { BuildMode::List } else { BuildMode::Build }, &missing).await?;
        }
    }
    Ok(code)
}

async fn post(
    client: &ApiClient,
    content: &StackContentFlags,
    stack: &str,
    mut request: StackDeployRequest,
    options: SendOptions,
    remarks: &mut Remarks,
) -> anyhow::Result<StackResult> {
    request.hide_values = !options.shows_values;
    request.prune = content.prune;
    request.wait_for_nodes = options.waits_for_nodes;
    if content.files.strict {
        request.dry_run = true;
        let plan: StackResult = client.post_for(&path(stack), &request).await?;
        remarks.warnings.extend(plan.warnings);
        if !remarks.warnings.is_empty() {
            anyhow::bail!("stack {stack} was not changed, because --strict treats these warnings as errors");
        }
    }
    request.dry_run = options.dry_run;
    confirm::send(stack, options.is_confirmed || options.dry_run, async |ask| {
        request.ask = ask;
        Ok(client.post_for(&path(stack), &request).await?)
    })
    .await
}

#[cfg(test)]
mod tests {
    use system::paths::DaemonSocket;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixListener;

    use super::*;
    use crate::command::stack::images::ResolveImage;

    #[tokio::test]
    async fn dry_run_builds_no_images() {
        let folder = tempfile::tempdir().expect("temporary folder");
        let file = folder.path().join("compose.yaml");
        std::fs::write(&file, "services: {web: {build: .}}").expect("write the Compose file");
        let socket = folder.path().join("swarm.sock");
        let listener = UnixListener::bind(&socket).expect("listen");
        let first_request = async {
            loop {
                let (mut stream, _) = listener.accept().await.expect("accept a connection");
                let mut request = [0; 4096];
                let length = stream.read(&mut request).await.expect("read the request");
                let request = String::from_utf8_lossy(&request[..length]).into_owned();
                if !request.starts_with("GET /swarm/x/stacks/") && !request.starts_with("GET /services") {
                    return request;
                }
                stream
                    .write_all(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\n[]")
                    .await
                    .expect("respond");
            }
        };
        let content = StackContentFlags {
            files: FileFlags { files: vec![file], ..FileFlags::default() },
            prune: false,
            grant: None,
            images: StackImageFlags { resolve_image: ResolveImage::Never, with_registry_auth: false },
        };
        let client = ApiClient::new(DaemonSocket::from_socket(&socket));
        let options = SendOptions {
            dry_run: true,
            build: CodeRequest::Build(BuildMode::List),
            ..SendOptions::default()
        };
        let request = tokio::select! {
            request = first_request => request,
            sent = send(&client, &content, Some("shop".into()), options) => panic!("no request: {sent:?}"),
        };
        assert!(request.starts_with("POST /swarm/x/stacks/shop "), "{request}");
    }
}
