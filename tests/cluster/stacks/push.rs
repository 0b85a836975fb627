//! Runs the examples of the guide's page "Deploy on push": an operator builds in its own engine, and does its daily work.

use std::fs;
use std::process::Command;

use harness::{binary, require, run};

use super::machines::Machines;

const PAGE: &str = include_str!("../../../cli/guide/push.md");

/// The hook gets no variable of Swarm except `SWARM_ACCESS`.
const WORK_OF_OPERATOR: &str = r#"
git init -q --bare --initial-branch main server
install hook server/hooks/post-receive
cd shop
git init -q --initial-branch main
push() {
  echo "$1" >index.html
  git add .
  git -c user.name=a -c user.email=a@example.com commit -q -m "$1"
  git push -q ../server main
}
for _ in $(seq 60); do swarm stack ls && break; sleep 1; done
push first
push second
test "$(swarm exec shop_web sh -c 'echo $(cat /index.html) $PASSWORD')" = "second hunter2"
swarm exec --privileged shop_web true && exit 1
swarm cp Dockerfile shop_web:/tmp/copy
swarm cp shop_web:/tmp/copy ../copy
cmp Dockerfile ../copy
test "$(swarm run --like shop_web -- cat /index.html)" = second
swarm stack deploy --build blog && exit 1
echo all steps have passed
"#;

const DOCKERFILE: &str = r#"FROM base
COPY index.html /
STOPSIGNAL KILL
HEALTHCHECK --interval=1s CMD true
CMD ["httpd", "-f"]
"#;

/// Returns the block of the page that begins with this text.
fn example(start: &str) -> &'static str {
    let mut blocks = PAGE.split("```").filter_map(|block| Some(block.split_once('\n')?.1));
    blocks.find(|block| block.starts_with(start)).expect("the page contains the example")
}

#[tokio::test]
async fn push_builds_and_deploys_with_one_variable() {
    let machines = Machines::start().await;
    machines.import(2, "base", &require::program("busybox"), "", "[]").await;
    machines.swarm("secret create production-password -", "hunter2").await.unwrap();
    machines.swarm("stack share shop domain=shop.example.com secret=production-password", "").await.unwrap();
    let access = machines
        .swarm("client-cert create --role operator --stack shop --no-files --yes ci", "")
        .await
        .unwrap();

    let folder = run::folder();
    fs::create_dir(folder.join("shop")).unwrap();
    for (name, content) in [
        ("hook", example("#!")),
        ("shop/compose.yaml", example("services:")),
        ("shop/Dockerfile", DOCKERFILE),
    ] {
        fs::write(folder.join(name), content).unwrap();
    }
    let script = format!(
        "set -e; cd {}; export HOME=$PWD PATH={}:$PATH DOCKER_HOST=unix://{} SWARM_ACCESS={access}\nset -x{WORK_OF_OPERATOR}",
        folder.display(),
        binary::swarm().parent().unwrap().display(),
        machines.engines[1].socket().display(),
    );
    let output = machines.shell(1, &script).await;
    assert!(
        output.contains("all steps have passed") && output.contains("Uploading 1 of 2 layers"),
        "{output}"
    );
    let named = machines.engines[0].docker().run_successfully(&["images", "--quiet", "shop*"]).await.unwrap();
    assert_eq!(named, "", "an upload must not set a name");
}

#[test]
fn workflow_for_github_passes_actionlint() {
    let file = run::folder().join("deploy.yml");
    fs::write(&file, example("name: Deploy")).unwrap();
    let output = Command::new(require::program("actionlint")).arg(file).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}
