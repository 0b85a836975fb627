//! One test with a real cluster for each part of the core. `cargo test --workspace` runs them on every machine.
//!
//! This program has its own `main`, because `#[ignore]` cannot depend on the machine that runs a test.
//!
//! Not here: all other tests with real clusters (`cluster`).

mod network;
mod nodes;
mod services;
mod volume;

use std::process::{Command, ExitCode};

use harness::commands::run_swarm;
use harness::node::TestDaemon;
use libtest_mimic::{Arguments, Trial};

/// Test program with a web server, which responds with the ID of its task, and with clients for this server.
const PEER: &str = env!("CARGO_BIN_EXE_mesh-peer");

struct Requirement {
    description: &'static str,
    /// Shell command that succeeds if this machine meets the requirement.
    probe: &'static str,
}

const REDIRECTION: Requirement = Requirement {
    description: "root, nftables, iproute2, busybox and cgroup v2",
    probe: "nft list tables && ip link && busybox true && grep ' cgroup2 rw' /proc/mounts",
};
const ENGINES: Requirement = Requirement {
    description: "root, Docker and a static busybox",
    probe: "unshare --net dockerd --version && docker --version && busybox true && ! ldd $(command -v busybox)",
};

fn main() -> ExitCode {
    let tests = vec![
        test(nodes::all_managers_show_the_same_nodes_after_init_and_join),
        test(nodes::lost_leader_and_its_tasks_are_replaced),
        test(nodes::gossip_reports_the_loss_and_the_return_of_a_node),
        test(services::scaling_spreads_tasks_and_keeps_those_that_run),
        test(services::rolling_update_loses_no_request),
        test(services::secret_reaches_its_task_and_no_other_file),
        needs(REDIRECTION, test(network::processes_reach_each_other_by_name_only_on_shared_networks)),
        needs(ENGINES, test(volume::database_waits_for_its_node_and_finds_its_data_again)),
    ];
    let mut arguments = Arguments::from_args();
    arguments.test_threads.get_or_insert(4); // clusters mostly wait
    libtest_mimic::run(&arguments, tests).exit_code()
}

fn test(function: impl AsyncFnOnce() + Send + 'static) -> Trial {
    let name = std::any::type_name_of_val(&function).trim_start_matches(concat!(module_path!(), "::"));
    Trial::test(name, move || {
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(function());
        Ok(())
    })
}

/// Marks a test as ignored if this machine cannot run it.
fn needs(requirement: Requirement, test: Trial) -> Trial {
    let probe = Command::new("sh").args(["-c", requirement.probe]).output();
    let is_met = probe.is_ok_and(|output| output.status.success());
    if !is_met {
        eprintln!("{} needs {}", test.name(), requirement.description);
    }
    test.with_ignored_flag(!is_met)
}

/// Runs a command that must succeed.
async fn swarm(node: &TestDaemon, line: &str) {
    let output = run_swarm(node, &Vec::from_iter(line.split(' ')), "").await.unwrap();
    assert_eq!(output.code, Some(0), "swarm {line}: {output:?}");
}
