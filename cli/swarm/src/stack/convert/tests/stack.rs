//! Tests of everything that concerns several objects of a stack, and of the errors.

use model::engine_api::node::{Node, Plugin};
use serde_json::json;

use super::convert::{TestFiles, web};
use crate::stack::keys::{self, KeyRule, Shape};

#[test]
fn dependencies_become_a_label() {
    #[rustfmt::skip]
    let cases = [ // keys of `web`, value of the label
        ("",                                                            json!(null)),
        ("depends_on: [db]",                                            json!("db:started")),
        ("depends_on: {db: {condition: service_healthy, restart: true}}", json!("db:healthy:restart")),
        ("depends_on: {db: {condition: service_healthy}}",              json!("db:healthy")),
        ("depends_on: {db: {condition: service_started}, x: {condition: service_healthy, required: false}}",
                                                                        json!("db:started")),
        ("depends_on: [db]\ndeploy: {labels: {swarm.after: other_db}}", json!("db:started,other_db")),
    ];
    for (keys, expected) in cases {
        let request = web(keys).request();
        assert_eq!(request["Services"][0]["Spec"]["Labels"]["swarm.after"], expected, "{keys}");
    }
}

#[test]
fn a_service_that_others_await_runs_once() {
    const DEPENDENCY: &str = "depends_on: {migrate: {condition: service_completed_successfully}}";
    let job = json!({"ReplicatedJob": {}});
    let replicated = json!({"Replicated": {}});
    #[rustfmt::skip]
    let cases = [ // dependency of `web`, keys of `migrate`, mode of `migrate`
        (DEPENDENCY,              "",                                                &job),
        (DEPENDENCY,              "restart: 'no'",                                   &job),
        (DEPENDENCY,              "restart: on-failure",                             &job),
        (DEPENDENCY,              "deploy: {update_config: {order: start-first}}",   &job),
        // Docker Compose does not restart a container without `condition`.
        (DEPENDENCY,              "deploy: {restart_policy: {delay: 5s}}",          &job),
        ("",                      "deploy: {labels: {swarm.schedule: '@daily'}}",    &job),
        (DEPENDENCY,              "restart: always",                                 &replicated),
        (DEPENDENCY,              "deploy: {mode: replicated}",                      &replicated),
        ("depends_on: [migrate]", "",                                                &replicated),
    ];
    for (dependency, keys, mode) in cases {
        let file = format!(
            "services:\n  web:\n    image: a\n    {dependency}\n  migrate:\n    image: b\n    {keys}\n"
        );
        let request = TestFiles::new(&file).request();
        let spec = &request["Services"][1]["Spec"];
        assert_eq!((&spec["Mode"], &spec["UpdateConfig"]), (mode, &json!(null)), "{dependency} {keys}");
        if (dependency, keys) == (DEPENDENCY, "") {
            assert_eq!(spec["TaskTemplate"]["RestartPolicy"]["Condition"], "none");
        }
    }
}

#[test]
fn container_names_and_links_are_network_aliases() {
    let file = "
services:
  web: {image: a, container_name: shop-web, links: ['db:database', db], networks: [back, front]}
  db: {image: b, networks: {back: {aliases: [sql]}}}
  other: {image: c, container_name: other}
networks: {back: , front: }
";
    let request = TestFiles::new(file).request();
    let networks = |service: usize| request["Services"][service]["Spec"]["TaskTemplate"]["Networks"].clone();
    let expected = json!([
        {"Target": "shop_back", "Aliases": ["web", "shop-web"]}, {"Target": "shop_front", "Aliases": ["web", "shop-web"]},
    ]);
    assert_eq!(networks(0), expected);
    assert_eq!(networks(1), json!([{"Target": "shop_back", "Aliases": ["sql", "db", "database"]}]));
    assert_eq!(networks(2), json!([{"Target": "shop_default", "Aliases": ["other"]}]));
}

#[test]
fn objects_keep_the_order_of_the_file() {
    let file = "
services: {b: {image: b}, a: {image: a, networks: [z, y]}}
networks: {z: , y: , unused: }
secrets: {s: {environment: TOKEN}, r: {external: true}}
configs: {d: {content: text}, c: {file: c.txt}}
x-services: {x: {image: x}}
";
    let request = TestFiles::new(file).with("c.txt", "file").request();
    let names = |kind: &str, pointer: &str| -> Vec<String> {
        let objects = request[kind].as_array().expect("a list").iter();
        objects.map(|object| object.pointer(pointer).and_then(|name| name.as_str()).unwrap().into()).collect()
    };
    assert_eq!(names("Services", "/Spec/Name"), ["shop_b", "shop_a"]);
    assert_eq!(names("Networks", "/Name"), ["shop_z", "shop_y", "shop_default"]);
    assert_eq!(names("Secrets", "/Data"), ["dDBrM24="]);
    assert_eq!(names("Configs", "/Data"), ["dGV4dA==", "ZmlsZQ=="]);
}

#[test]
fn errors_contain_the_position_and_the_next_step() {
    #[rustfmt::skip]
    let cases = [ // keys of the service `web`, start of the message
        ("restart: sometimes",                "4:14: invalid `restart`: use `no`, `always`, "),
        ("stop_grace_period: 5",              "4:24: invalid `stop_grace_period`: time: missing unit in duration \"5\""),
        ("mem_limit: much",                   "4:16: invalid `mem_limit`: invalid size"),
        ("memswap_limit: 1g",                 "4:20: `memswap_limit` is the sum of memory and swap"),
        ("command: a 'b",                     "4:14: invalid `command`: EOF found when expecting closing quote"),
        ("dns: [one]",                        "4:11: invalid `dns`: IP address is not correctly formatted: one"),
        ("devices: ['/dev/a:/dev/b:x']",      "4:15: invalid device mode: x"),
        ("devices: /dev/fuse",                "4:14: `devices` must be a list"),
        ("deploy: {placement: {preferences: [{spred: a}]}}", "4:41: unknown key `spred`. Use spread"),
        ("ports: ['127.0.0.1:53:53/tcp', '53:53/udp']", "4:36: all entries for the published port 53 need the same `host_ip`"),
        ("ulimits: {files: 1}",               "4:22: invalid ulimit type: files"),
        ("security_opt: ['seccomp=p.json']",  "4:20: invalid `security_opt`: /shop/p.json does not exist"),
        ("security_opt: [systempaths=unconfined]", "4:20: invalid `security_opt`: systempaths is unknown."),
        ("healthcheck: {test: [curl, x]}",    "4:25: the list must start with `CMD` or `CMD-SHELL`"),
        ("healthcheck: {test: x, disable: true}", "4:37: a health check with a `test` cannot be disabled"),
        ("ports: [{published: 80}]",          "4:13: a port needs a `target`"),
        ("ports: [{target: 70000}]",          "4:22: invalid `target`: 70000 is not a whole number in the valid range"),
        ("ports: ['127.0.0.1::80']",          "4:13: `host_ip` only applies to a published port"),
        ("volumes: [{type: cluster, target: /a}]", "4:22: mounts of the type `cluster` are not supported"),
        ("volumes: [{type: bind, target: /a}]", "4:15: a mount of the type `bind` needs a `source`"),
        ("volumes: [{type: tmpfs, target: /a, volume: {nocopy: true}}]", "4:49: `volume` does not apply to a mount"),
        ("links: [cache]",                    "4:13: the service `web` links to `cache`, which is not defined"),
        ("network_mode: host\nnetworks: [default]", "4:19: `network_mode` and `networks` exclude each other"),
        ("deploy: {mode: global, replicas: 1}", "4:38: `replicas` has no meaning for a global service"),
        ("deploy: {mode: daemon}",            "4:20: unknown mode `daemon`"),
        ("deploy: {update_config: {order: x}}", "4:37: invalid `order`: 'x' is not a valid update order: use "),
        ("depends_on: {db: {condition: ready}}", "4:34: invalid `condition`: use `service_started`, "),
        ("credential_spec: {config: x}",      "4:31: the config `x` is not defined in `configs`"),
        ("gpus: [{capabilities: [tpu]}]",     "4:27: only devices with the capability `gpu` are supported"),
    ];
    for (keys, expected) in cases {
        let error = web(keys).error("shop");
        assert!(error.starts_with(&format!("compose.yaml:{expected}")), "{keys}: {error}");
    }
}

#[test]
fn secrets_and_configs_have_exactly_one_value() {
    #[rustfmt::skip]
    let cases = [ // definition of a secret, start of the message
        ("{file: none.txt}",                 "1:23: invalid `file`: /shop/none.txt does not exist"),
        ("{environment: NONE}",              "1:30: invalid `environment`: the variable NONE is not set"),
        ("{file: a, environment: TOKEN}",    "1:11: there are several values. Keep only one of"),
        ("{labels: [a=b]}",                  "1:11: there is no value. Set `file` or `environment`"),
    ];
    for (secret, expected) in cases {
        let file = format!("secrets: {{key: {secret}}}\nservices: {{web: {{image: nginx}}}}\n");
        let error = TestFiles::new(&file).error("shop");
        assert!(error.starts_with(&format!("compose.yaml:{expected}")), "{secret}: {error}");
    }
}

#[test]
fn dots_in_the_names_of_services_are_replaced() {
    let file = "services: {web: {image: a, depends_on: [db.local]}, db.local: {image: b}}";
    let request = TestFiles::new(file).request();
    assert_eq!(request["Services"][0]["Spec"]["Labels"]["swarm.after"], "db-local:started");
    let db = &request["Services"][1]["Spec"];
    assert_eq!(db["Name"], "shop_db-local");
    assert_eq!(db["TaskTemplate"]["Networks"][0]["Aliases"], json!(["db.local"]));
}

#[test]
fn names_must_be_valid_in_the_cluster() {
    let long = "a".repeat(60);
    #[rustfmt::skip]
    let cases = [ // stack, service, part of the message
        ("",           "web", "invalid stack name ``. Use letters, digits, - and _"),
        ("my shop",    "web", "invalid stack name `my shop`"),
        ("_shop",      "web", "invalid stack name `_shop`"),
        ("shop",       &long, "has 65 characters, but at most 63 are possible"),
        ("shop",       "a/b", "compose.yaml:1:12: invalid name `shop_a/b`"),
    ];
    for (stack, service, expected) in cases {
        let error = TestFiles::new(&format!("services: {{{service}: {{image: nginx}}}}")).error(stack);
        assert!(error.contains(expected), "{stack} {service}: {error}");
    }
    let files = TestFiles::new("services: {web: {image: nginx}}");
    assert!(files.convert("Shop_1").is_ok());
}

#[test]
fn all_errors_are_reported_in_the_order_of_the_file() {
    let file = "
services:
  b: {image: x, restart: x, mem_limit: x}
  a: {image: x, platform: /x}
secrets: {s: {file: none}}
";
    let error = TestFiles::new(file).error("shop");
    let lines: Vec<&str> = error.lines().filter_map(|line| line.strip_prefix("compose.yaml:")).collect();
    let positions: Vec<&str> = lines.iter().filter_map(|line| line.split(": ").next()).collect();
    assert_eq!(positions, ["3:26", "3:40", "4:27", "5:21"]);
}

/// Returns all keys and their sections, with `@` in place of the value.
fn templates(rules: &[KeyRule]) -> Vec<String> {
    let of_rule = |rule: &KeyRule| {
        let name = rule.name;
        let nested = |rules, start: &str, end: &str| -> Vec<String> {
            templates(rules).into_iter().map(|nested| format!("{name}: {start}{nested}{end}")).collect()
        };
        let mut all = match rule.shape {
            Shape::Section(rules) | Shape::Shorthand(_, rules) => nested(rules, "{", "}"),
            Shape::Named(rules) | Shape::Members(rules, _) => nested(rules, "{db: {", "}}"),
            Shape::Items(rule) => nested(rule.keys, "[{", "}]"),
            _ => Vec::new(),
        };
        all.push(format!("{name}: @"));
        all
    };
    rules.iter().flat_map(of_rule).collect()
}

#[test]
fn no_value_of_any_key_panics() {
    let values =
        ["-1", "99999999999999999999", "é", "':'", "a:b=c", "/a:/b", "[1, {a: b}]", "{db: {a: [1]}}"];
    let service = "{image: x, networks: [db], secrets: [db], configs: [db], volumes: ['db:/x']}";
    let (mut converted, mut count) = (0, 0);
    for value in values {
        let services =
            templates(keys::SERVICE).into_iter().map(|template| web(&template.replace('@', value)));
        let files = templates(keys::FILE).into_iter().filter(|template| !template.starts_with("services"));
        let files = files.map(|template| {
            TestFiles::new(&format!("{}\nservices: {{web: {service}}}\n", template.replace('@', value)))
        });
        for files in services.chain(files) {
            count += 1;
            converted += usize::from(files.convert("shop").is_ok());
        }
    }
    assert!(converted > count / 10, "only {converted} of {count} files are valid");
}

#[test]
fn labels_for_routes_outside_of_deploy_cause_a_warning() {
    let file = "services: {web: {image: a, labels: {swarm.http.host: a.example}}}";
    let converted = TestFiles::new(file).convert("shop").unwrap_or_else(|error| panic!("{error}"));
    let [warning] = &converted.warnings[..] else { panic!("{:?}", converted.warnings) };
    assert!(warning.contains("swarm.http.host has no effect here"), "{warning}");
}

#[test]
fn links_without_a_common_network_cause_a_warning() {
    let file = "services: {web: {image: a, network_mode: bridge, links: [db]}, db: {image: b}}";
    let converted = TestFiles::new(file).convert("shop").unwrap_or_else(|error| panic!("{error}"));
    let [warning] = &converted.warnings[..] else { panic!("{:?}", converted.warnings) };
    assert!(warning.starts_with("compose.yaml:1:58: `links` has no effect"), "{warning}");
}

#[test]
fn ipv6_subnets_are_left_out_with_a_warning() {
    let network = "networks: {default: {ipam: {config: [{subnet: 10.1.0.0/24}, {subnet: 'fd00::/64'}]}}}";
    let files = TestFiles::new(&format!("services: {{web: {{image: nginx}}}}\n{network}"));
    assert_eq!(files.request()["Networks"][0]["IPAM"]["Config"], json!([{"Subnet": "10.1.0.0/24"}]));
    let warnings = files.convert("shop").expect("a valid file").warnings.join("\n");
    assert!(warnings.contains("an IPv6 subnet has no effect"), "{warnings}");
}

#[test]
fn missing_external_objects_and_drivers_are_reported_if_a_service_uses_them() {
    #[rustfmt::skip]
    let cases = [ // keys of the service, external object, start of the message
        ("networks: [a]",    "networks: {a: {external: true, name: b}}", "2:12: the external network b does not exist"),
        ("",                 "networks: {default: {external: true}}",    "2:12: the external network default does"),
        ("",                 "networks: {a: {external: true}}",          ""),
        ("networks: [host]", "networks: {host: {external: true}}",       ""),
        ("secrets: [a]",     "secrets: {a: {external: true}}",           "2:11: the external secret a does not exist"),
        ("configs: [a]",     "configs: {a: {content: text}}",            ""),
        ("volumes: ['a:/a']", "volumes: {a: {external: true}}",          "2:11: no task has used the external volume a"),
        ("volumes: ['a:/a']", "volumes: {a: {driver: nfs}}",             ""),
        ("volumes: ['a:/a']", "volumes: {a: {driver: ceph}}",            "2:23: no node has the volume driver ceph"),
        ("logging: {driver: nfs}", "",                                   "1:48: no node has the log driver nfs"),
        ("volumes: ['a:/a'], deploy: {placement: {constraints: [node.role==manager]}}",
                             "volumes: {a: {external: true}}",           ""),
    ];
    let mut nodes = [Node::default()];
    nodes[0].description.engine.plugins.push(Plugin { kind: "Volume".into(), name: "nfs:latest".into() });
    for (keys, object, expected) in cases {
        let files = TestFiles::new(&format!("services: {{web: {{image: web, {keys}}}}}\n{object}"));
        let external = files.convert("shop").expect("a valid file").external;
        let messages =
            external.report(&Vec::from_iter(&external.used), &nodes).unwrap_or_else(|error| error.messages);
        assert_eq!(messages.len(), usize::from(!expected.is_empty()), "{keys} {object}");
        assert!(messages.concat().contains(expected), "{messages:?}");
    }
}
