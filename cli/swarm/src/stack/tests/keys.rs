//! Compares the table of keys with the documented treatment of each key.

use crate::stack::keys::{self, KeyRule, Treatment};

/// Treatment of each key of a service. Services of Swarm support some keys that Docker's services do not have, for
/// example `privileged` and `cpuset`.
const SERVICE: &str = "
applied: image command entrypoint environment user working_dir hostname tty stdin_open read_only init isolation
applied: stop_signal stop_grace_period sysctls ulimits cap_add cap_drop oom_score_adj healthcheck logging labels dns
applied: dns_search extra_hosts credential_spec env_file label_file dns_opt group_add ports volumes tmpfs shm_size
applied: secrets configs networks network_mode restart depends_on container_name links profiles extends platform
applied: scale cpus mem_limit mem_reservation pids_limit security_opt deploy memswap_limit mem_swappiness cpuset
applied: privileged devices gpus cgroup_parent build runtime pid
applied: expose
ignored: attach develop
warning: pull_policy pull_refresh_after
warning: cpu_count cpu_percent cpu_shares cpu_quota cpu_period cpu_rt_period cpu_rt_runtime blkio_config
warning: storage_opt oom_kill_disable domainname mac_address annotations external_links
error: device_cgroup_rules uts cgroup cgroupns_mode userns_mode
applied: pre_start ipc volumes_from
error: use_api_socket post_start pre_stop provider models volume_driver
";

const FILE: &str = "
applied: name include services networks volumes secrets configs
ignored: version
error: models
";

#[test]
fn keys_have_the_documented_treatment() {
    for (documented, rules) in [(SERVICE, keys::SERVICE), (FILE, keys::FILE)] {
        let mut expected: Vec<(&str, &str)> = Vec::new();
        for line in documented.trim().lines() {
            let (treatment, names) = line.split_once(": ").expect("a line starts with a treatment");
            expected.extend(names.split(' ').map(|name| (name, treatment)));
        }
        let mut actual: Vec<(&str, &str)> = rules.iter().map(|rule| (rule.name, name(rule))).collect();
        expected.sort_unstable();
        actual.sort_unstable();
        assert_eq!(actual, expected);
    }
}

fn name(rule: &KeyRule) -> &'static str {
    match rule.treatment {
        Treatment::Applied => "applied",
        Treatment::Ignored => "ignored",
        Treatment::Warning(_) => "warning",
        Treatment::Error(_) => "error",
    }
}

#[test]
fn misspelled_keys_have_suggestions() {
    #[rustfmt::skip]
    let cases = [ // key, suggestion
        ("prots",       Some("ports")),
        ("enviroment",  Some("environment")),
        ("Image",       Some("image")),
        ("restart_max", None),
        ("",            None),
    ];
    for (key, expected) in cases {
        assert_eq!(keys::closest(keys::SERVICE, key), expected, "{key}");
    }
}
