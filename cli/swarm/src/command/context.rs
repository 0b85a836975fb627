//! `swarm context`: manages contexts. A context is a name for a daemon's address and the client certificates for it.

use clap::Subcommand;
use model::identity::certificate::certificates_from_pem;
use serde_json::{Value, json};
use system::paths::DaemonSocket;

use crate::context::access_line::{ACCESS_VARIABLE, AccessLine};
use crate::context::endpoint::DaemonAddress;
use crate::context::machines::KnownMachines;
use crate::context::store::{ContextStore, StoredContext, TlsContent};
use crate::context::{DEFAULT, DaemonSelection, selected_context};
use crate::exit::{CommandFailure, join_errors};
use crate::output::listing::{ListFlags, Listing};
use crate::output::{inspect, note, print, print_line};
use crate::parse::csv;
use crate::prompt;

#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    Create(CreateContextArgs),
    /// Store an access line as the current context
    ///
    /// Reads the line of `swarm client-cert create` from the variable SWARM_ACCESS, or else from standard input.
    Import {
        name: String,
    },
    /// List contexts
    #[command(visible_alias = "list")]
    Ls(ListContextsArgs),
    /// Display detailed information on one or more contexts
    Inspect(InspectContextArgs),
    /// Set the current context
    Use {
        name: String,
    },
    /// Remove one or more contexts
    #[command(visible_alias = "remove")]
    Rm(RmArgs),
    /// Print the name of the current context
    Show,
}

/// Create a context
///
/// The certificate files are copied into the context. A context learns the addresses of the other managers, and
/// uses them if a manager does not respond.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Keys of --docker:
  host=ssh://USER@HOST, tcp://HOST:PORT or unix:///PATH (can be repeated), ca=FILE, cert=FILE, key=FILE

Examples:
  swarm context create prod --docker host=ssh://root@m1,host=ssh://root@m2
  swarm context create prod --docker host=tcp://m1:2376,ca=alice/ca.pem,cert=alice/cert.pem,key=alice/key.pem
  swarm context use prod")]
pub struct CreateContextArgs {
    pub name: String,

    /// Set the docker endpoint
    #[arg(long, value_name = "KEY=VALUE,…")]
    pub docker: Option<String>,

    /// Description of the context
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub description: String,

    /// Create context from a named context
    #[arg(long, value_name = "CONTEXT", conflicts_with = "docker")]
    pub from: Option<String>,
}

#[derive(Clone, Debug, clap::Args)]
pub struct ListContextsArgs {
    #[command(flatten)]
    pub list: ListFlags,

    /// Only show context names
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Clone, Debug, clap::Args)]
pub struct InspectContextArgs {
    /// Names of the contexts [default: the current context]
    #[arg(value_name = "CONTEXT")]
    pub names: Vec<String>,

    /// Format output using a custom template: `json`, or a Go template
    #[arg(short, long)]
    pub format: Option<inspect::InspectFormat>,
}

#[derive(Clone, Debug, clap::Args)]
pub struct RmArgs {
    #[arg(required = true, value_name = "CONTEXT")]
    pub names: Vec<String>,

    /// Force the removal of a context in use, and ignore missing contexts
    #[arg(short, long)]
    pub force: bool,
}

const LISTING: Listing<'_> = Listing {
    columns: &[
        ("Name", "NAME"),
        ("Current", ""),
        ("Description", "DESCRIPTION"),
        ("DockerEndpoint", "DOCKER ENDPOINT"),
        ("Error", "ERROR"),
    ],
    table: "{{.Name}}{{if .Current}} *{{end}}\t{{.Description}}\t{{.DockerEndpoint}}\t{{.Error}}",
};

pub fn run(command: Command, selection: &DaemonSelection) -> anyhow::Result<()> {
    let store = ContextStore::of_this_user();
    match command {
        Command::Create(args) => create(&args, &store)?,
        Command::Ls(args) => ls(&args, selection, &store)?,
        Command::Inspect(args) => inspect(&args, selection, &store)?,
        Command::Import { name } => import(&name, &store)?,
        Command::Use { name } => select(&name, &store)?,
        Command::Rm(args) => {
            let mut errors = Vec::new();
            for name in &args.names {
                match store.remove(name, args.force) {
                    Ok(()) => print_line(name)?,
                    Err(error) => errors.push(error),
                }
            }
            join_errors(errors)?;
        }
        Command::Show => print_line(&selected_context(selection, &store)?.unwrap_or_else(|| DEFAULT.into()))?,
    }
    Ok(())
}

fn select(name: &str, store: &ContextStore) -> anyhow::Result<()> {
    store.set_current(name)?;
    print_line(name)?;
    for variable in ["SWARM_HOST", ACCESS_VARIABLE] {
        if std::env::var_os(variable).is_some_and(|value| !value.is_empty()) {
            note(&format!("Warning: {variable} environment variable overrides the active context."));
        }
    }
    Ok(())
}

fn import(name: &str, store: &ContextStore) -> anyhow::Result<()> {
    let line = if AccessLine::is_in_environment() {
        note(&format!("Reading the access line from {ACCESS_VARIABLE}."));
        AccessLine::from_environment()?
    } else {
        AccessLine::decode(prompt::read_long_secret("Access line: ")?.reveal(), "the input")?
    };
    line.client()?;
    let AccessLine { managers, ca, certificate, key } = line;
    let tls = TlsContent { ca: Some(ca), certificate: Some(certificate), key: Some(key.reveal().into()) };
    store.create(name, "", &managers[0], &tls)?;
    store.update_machines(name, |stored| *stored = KnownMachines::at(managers))?;
    select(name, store)
}

fn create(args: &CreateContextArgs, store: &ContextStore) -> anyhow::Result<()> {
    let (known, tls) = match (&args.docker, &args.from) {
        (Some(text), _) => parse_docker_endpoint(text)?,
        (None, Some(from)) => {
            let found = store.find(from)?;
            let file = |name: &str| std::fs::read_to_string(found.tls_folder().join(name)).ok();
            let tls = TlsContent { ca: file("ca.pem"), certificate: file("cert.pem"), key: file("key.pem") };
            (found.machines(), tls)
        }
        (None, None) => {
            return Err(CommandFailure::usage("no endpoint: use --docker host=tcp://HOST:PORT,…").into());
        }
    };
    store.create(&args.name, &args.description, &known.machines[0].host, &tls)?;
    store.update_machines(&args.name, |stored| *stored = known)?;
    print_line(&args.name)?;
    note(&format!("Successfully created context \"{}\"", args.name));
    Ok(())
}

fn parse_docker_endpoint(text: &str) -> anyhow::Result<(KnownMachines, TlsContent)> {
    let mut addresses = Vec::new();
    let mut tls = TlsContent::default();
    let usage = |text: String| anyhow::Error::from(CommandFailure::usage(text));
    for field in csv::fields(text).map_err(usage)? {
        let (key, value) =
            field.split_once('=').ok_or_else(|| usage(format!("'{field}' in --docker is not KEY=VALUE")))?;
        let read = || {
            std::fs::read_to_string(value)
                .map(Some)
                .map_err(|error| usage(format!("cannot read {value}: {error}")))
        };
        match key.trim() {
            "host" => addresses.push(value.parse().map_err(|error| usage(format!("{value}: {error}")))?),
            "ca" => tls.ca = read()?,
            "cert" => tls.certificate = read()?,
            "key" => tls.key = read()?,
            "skip-tls-verify" if value == "false" => {}
            "skip-tls-verify" => {
                return Err(usage(
                    "skip-tls-verify is not supported: another server could impersonate the daemon".into(),
                ));
            }
            other => {
                return Err(usage(format!("unknown key '{other}' in --docker: use host, ca, cert, key")));
            }
        }
    }
    if addresses.is_empty() {
        return Err(usage("host=… is missing in --docker".into()));
    }
    if addresses.len() > 1 && addresses.iter().any(|address| matches!(address, DaemonAddress::Socket(_))) {
        return Err(usage("a context with a local socket cannot have further addresses".into()));
    }
    if addresses.iter().any(|address| matches!(address, DaemonAddress::Tcp(..))) {
        let all = [("ca", &tls.ca), ("cert", &tls.certificate), ("key", &tls.key)];
        if let Some((missing, _)) = all.into_iter().find(|(_, content)| content.is_none()) {
            return Err(usage(format!(
                "{missing}=FILE is missing in --docker: a daemon on TCP needs ca, cert and key"
            )));
        }
        for (name, content) in [("ca", &tls.ca), ("cert", &tls.certificate)] {
            if certificates_from_pem(content.as_deref().unwrap_or_default()).is_err() {
                return Err(usage(format!("the file of {name}= does not contain a PEM certificate")));
            }
        }
    }
    Ok((KnownMachines::at(addresses.iter().map(ToString::to_string)), tls))
}

fn ls(args: &ListContextsArgs, selection: &DaemonSelection, store: &ContextStore) -> anyhow::Result<()> {
    let current = selected_context(selection, store)?;
    let is_current = |name: &str| current.as_deref() == Some(name);
    let mut rows = vec![json!({
        "Name": DEFAULT,
        "Current": is_current(DEFAULT),
        "Description": "The daemon of this user",
        "DockerEndpoint": DaemonSocket::default_for_this_user().to_string(),
        "Error": "",
    })];
    rows.extend(store.all().iter().map(|found| {
        json!({
            "Name": found.meta.name,
            "Current": is_current(&found.meta.name),
            "Description": found.meta.metadata.description,
            "DockerEndpoint": found.machines().managers().join(","),
            "Error": found.host().parse::<DaemonAddress>().err().map(|error| error.to_string()).unwrap_or_default(),
        })
    }));
    print(&LISTING.show(&args.list, args.quiet, &rows)?)?;
    Ok(())
}

fn inspect(
    args: &InspectContextArgs,
    selection: &DaemonSelection,
    store: &ContextStore,
) -> anyhow::Result<()> {
    let names = match args.names.as_slice() {
        [] => vec![selected_context(selection, store)?.unwrap_or_else(|| DEFAULT.into())],
        names => names.to_vec(),
    };
    let shown: anyhow::Result<Vec<Value>> = names.iter().map(|name| context_json(store, name)).collect();
    let shown = shown?;
    match &args.format {
        None => print(&format!("{}\n", serde_json::to_string_pretty(&shown)?))?,
        Some(format) => {
            for context in &shown {
                print(&inspect::show(format, context)?)?;
            }
        }
    }
    Ok(())
}

fn context_json(store: &ContextStore, name: &str) -> anyhow::Result<Value> {
    let predefined = match name {
        DEFAULT => Some(("The daemon of this user", DaemonSocket::default_for_this_user().to_string())),
        ACCESS_VARIABLE => Some(("The access line", AccessLine::from_environment()?.managers.remove(0))),
        _ => None,
    };
    if let Some((description, host)) = predefined {
        return Ok(json!({
            "Name": name,
            "Metadata": {"Description": description},
            "Endpoints": {"docker": {"Host": host, "SkipTLSVerify": false}},
            "TLSMaterial": {},
            "Storage": {"MetadataPath": "<IN MEMORY>", "TLSPath": "<IN MEMORY>"},
        }));
    }
    let found: StoredContext = store.find(name)?;
    let files = ["ca.pem", "cert.pem", "key.pem"];
    let present: Vec<_> = files.into_iter().filter(|file| found.tls_folder().join(file).exists()).collect();
    let mut document = serde_json::to_value(&found.meta)?;
    document["TLSMaterial"] = if present.is_empty() { json!({}) } else { json!({"docker": present}) };
    document["Storage"] = json!({
        "MetadataPath": found.meta_folder().display().to_string(),
        "TLSPath": found.tls_folder().parent().map(|folder| folder.display().to_string()),
    });
    Ok(document)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_docker_endpoints_are_rejected() {
        #[rustfmt::skip]
        let cases = [
            ("",                                   "EOF"),
            ("ca=/nowhere",                        "read /nowhere"),
            ("tcp://m1",                           "is not KEY=VALUE"),
            ("colour=red",                         "unknown key 'colour'"),
            ("host=tcp://m1:2376",                 "ca=FILE is missing"),
            ("host=ftp://m1",                      "ftp://m1: the daemon's address"),
            ("host=tcp://m1,skip-tls-verify=true", "skip-tls-verify is not supported"),
        ];
        for (text, expected) in cases {
            let error = parse_docker_endpoint(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
        assert_eq!(
            parse_docker_endpoint("host=unix:///run/a.sock").expect("valid endpoint").0.managers(),
            ["unix:///run/a.sock"]
        );
    }
}
