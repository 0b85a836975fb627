//! Tests of published ports that another program uses.

use serde_json::json;

use crate::service_fixtures::{EXPLAIN, SERVICE, explanation, with_service};

#[test]
fn a_port_conflict_is_shown_after_the_wait_and_below_the_tasks() {
    let effect = "port 80 on node web-1 is in use by nginx (pid 812): clients there reach that program.";
    let mut explained = explanation("degraded", &[("running", ""), ("running", "")]);
    explained["Verdict"]["NeedsAction"] = json!(true);
    explained["Verdict"]["Causes"] =
        json!([{"Kind": "port-conflict", "Summary": "Port 80 fails", "Effect": effect}]);
    let api = with_service().without(EXPLAIN).on(EXPLAIN, 200, explained).serve();
    let commands: [(&[&str], _); 3] = [
        (&["service", "create", "-q", "nginx:2"], 1),
        (&["service", "update", "-q", "--env-add", "A=2", "web"], 1),
        (&["service", "ps", SERVICE], 0),
    ];
    for (arguments, code) in commands {
        let ran = api.run(arguments);
        assert_eq!(ran.code, code, "{arguments:?}: {ran:?}");
        assert!(ran.stderr.ends_with(&format!("Port 80 fails\n  {effect}\n")), "{arguments:?}: {ran:?}");
        assert_eq!(ran.stderr.matches(effect).count(), 1, "{arguments:?}: {ran:?}");
    }
}
