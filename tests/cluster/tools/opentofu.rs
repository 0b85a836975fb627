//! OpenTofu with Docker's provider manages a service.

use harness::commands::row;

use super::{installed, write_file};
use crate::stacks::machines::Machines;

#[tokio::test]
async fn opentofu_has_an_empty_plan_after_each_step() {
    let plugins = installed("plugins");
    let machines = Machines::start().await;
    let mut shell = machines.session(0);
    let folder = write_file("main.tf", include_str!("service.tf")).with_file_name("");
    let host = machines.cluster.nodes[0].socket();
    let variables =
        format!("TF_VAR_host=unix://{} TF_VAR_image={}", host.display(), harness::services::IMAGE);
    shell.set("tofu", &format!("{variables} TF_CLI_ARGS=-no-color tofu -chdir={}", folder.display()));
    shell.set("plugins", plugins.to_str().unwrap());
    shell
        .table([
            row("sh $tofu init -plugin-dir $plugins", 0, "*"),
            row("sh $tofu apply -auto-approve", 0, "*4 added*"),
            row("sh $tofu plan -detailed-exitcode", 0, "*No changes*"),
            row("sh $tofu apply -auto-approve -var value=2", 0, "*0 added, 1 changed, 0 destroyed*"),
            row("sh $tofu plan -detailed-exitcode -var value=2", 0, "*No changes*"),
            row(
                "docker exec web.1 sh -c 'echo $VALUE; cat /run/secrets/password /settings'",
                0,
                "2\nsecretconfig",
            ),
            row("sh $tofu destroy -auto-approve -var value=2", 0, "*4 destroyed*"),
            row("sh $tofu plan -destroy -detailed-exitcode", 0, "*No changes*"),
            row("docker service ls -q", 0, ""),
        ])
        .await;
}
