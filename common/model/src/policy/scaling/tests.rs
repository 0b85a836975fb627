//! Tests of the labels for automatic scaling.

use std::sync::Arc;

use super::*;
use crate::object::container::Mount;
use crate::object::{Service, ServiceId, ServiceMode};
use crate::policy::conflicts::check_spec;
use crate::time::Timestamp;

/// Creates a spec from labels such as `=2..10 | .cpu=70%`, whose names omit `swarm.scale`.
fn spec(labels: &str) -> ServiceSpec {
    let labels = labels.split(" | ").filter_map(|label| label.split_once('='));
    let labels = labels.map(|(name, value)| (format!("{SCALE_LABEL}{name}"), value.to_owned())).collect();
    ServiceSpec { name: "web".into(), labels, ..ServiceSpec::default() }
}

#[test]
fn labels_must_fit_each_other() {
    #[rustfmt::skip]
    let cases = [ // labels, part of the error
        ("=2..10 | .cpu=70% | .requests=0.5",             None),
        ("=0..10 | .query=queue | .query-target=100",     None),
        ("=0..9 | .schedule=0 8 * * * 4..9; @daily 0..0", None),
        ("=10..2",                                        Some("use a range of replicas")),
        ("=2..10 | .cpu=70",                              Some("use a percentage")),
        ("=2..10 | .connections=NaN",                     Some("use a positive number")),
        ("=2..10 | .cpus=70%",                            Some("did you mean swarm.scale.cpu?")),
        (".cpu=70%",                                      Some("also set a range")),
        ("=0..1",                                         Some("nothing could start the service again")),
        ("=1..2 | .memory=80%",                           Some("needs a reservation or a limit")),
        ("=1..2 | .query-target=5",                       Some("needs the label swarm.scale.query")),
        ("=1..2 | .schedule=@daily 1..3",                 Some("1..3 is not inside this range")),
    ];
    for (labels, expected) in cases {
        let spec = spec(labels);
        match (check_spec(&spec, Default::default()), expected) {
            (Ok(()), None) => {}
            (Err(error), Some(part)) if error.to_string().contains(part) => {}
            (result, _) => panic!("{labels}: {result:?}"),
        }
    }
}

#[test]
fn service_with_data_has_at_most_one_replica() {
    let check = |labels| {
        let mut spec = spec(labels);
        spec.task.container.mounts = vec![Mount { source: "data".into(), ..Mount::default() }];
        check_spec(&spec, Default::default())
    };
    assert_eq!(check("=0..1 | .query=queue"), Ok(()));
    assert!(check("=1..2").unwrap_err().to_string().contains("would not have the volume data"));
}

#[test]
fn rollback_keeps_the_number_of_replicas() {
    let with = |labels, replicas| ServiceSpec { mode: ServiceMode::Replicated { replicas }, ..spec(labels) };
    for (labels, expected) in [("=2..10", 7), ("=2..5", 5), ("", 2)] {
        let mut service = Service::new(ServiceId(1), with(labels, 2), Timestamp(1));
        service.replace_spec(Arc::new(with("=2..10", 7)), Timestamp(2));
        assert!(service.restore_spec(1, Timestamp(3)));
        assert_eq!(replicas(service.spec()), Some(expected), "{labels}");
    }
}
