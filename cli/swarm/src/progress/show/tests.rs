//! Tests of the progress display, on a terminal and on other outputs.

use model::engine_api::problem::ServiceState;
use model::engine_api::service::Explanation;

use super::*;
use crate::progress::fixture::{cause, explanation, update};
use crate::progress::service::{lines, result_lines};

/// Returns the output for a service whose two tasks start, one of them with a delay, until the service has converged.
fn output_until_converged(width: Option<usize>) -> String {
    let mut out = Vec::new();
    let mut display = ProgressDisplay::new(&mut out, width);
    let starting = |tasks: &[&str]| explanation(ServiceState::Starting, 2, tasks);
    let mut stable_soon = starting(&["1 running", "2 running"]);
    stable_soon.verdict.stable_in_ms = 4_001;
    let looks = [
        starting(&[]),
        starting(&[
            "1 preparing",
            "2 pending: no suitable node (scheduling constraints not satisfied on 12 nodes; insufficient resources)",
        ]),
        starting(&["1 running", "2 starting"]),
        stable_soon,
        explanation(ServiceState::Works, 2, &["1 running", "2 running"]),
    ];
    for seen in looks {
        display.show(lines(&seen));
        display.show(result_lines(&seen));
    }
    String::from_utf8(out).expect("text")
}

#[test]
fn without_terminal_each_change_is_a_line() {
    let expected = "\
overall progress: 0 out of 2 tasks
1/2: preparing
2/2: no suitable node (scheduling constraints not satisfied on 12 nodes; insuff…
overall progress: 1 out of 2 tasks
1/2: running
2/2: starting
overall progress: 2 out of 2 tasks
2/2: running
verify: Waiting 5 seconds to verify that tasks are stable...
verify: Service web converged
";
    assert_eq!(output_until_converged(None), expected);
}

/// Returns the lines that a terminal shows after it has processed `written`.
fn screen(written: &str) -> Vec<String> {
    let mut rows: Vec<String> = vec![String::new()];
    let (mut row, mut rest) = (0_usize, written);
    while let Some(letter) = rest.chars().next() {
        rest = &rest[letter.len_utf8()..];
        match letter {
            '\n' => {
                row += 1;
                if row == rows.len() {
                    rows.push(String::new());
                }
            }
            '\r' => {}
            '\x1b' => {
                let end = rest.find(|letter: char| letter.is_ascii_alphabetic()).expect("a command");
                let count: usize = rest[1..end].parse().expect("a number");
                match &rest[end..=end] {
                    "A" => row -= count,
                    "B" => row += count,
                    "K" => rows[row].clear(),
                    other => panic!("unknown command {other}"),
                }
                rest = &rest[end + 1..];
            }
            letter => rows[row].push(letter),
        }
    }
    rows
}

#[test]
fn on_a_terminal_lines_change_in_place() {
    let done = "=".repeat(50);
    let expected = [
        "overall progress: 2 out of 2 tasks".to_owned(),
        format!("1/2: running   [{done}>]"),
        format!("2/2: running   [{done}>]"),
        "verify: Service web converged".to_owned(),
        String::new(),
    ];
    assert_eq!(screen(&output_until_converged(Some(120))), expected);

    let narrow = screen(&output_until_converged(Some(40)));
    assert_eq!(narrow[1], format!("1/2: running   [{}>]", "=".repeat(18)));
    assert_eq!(narrow[3], "verify: Service web converged");
    assert_eq!(screen(&output_until_converged(Some(20)))[1], "1/2: running  ");

    // Checks the exact output of one change: move up, clear the line, write the text, and move down.
    let mut out = Vec::new();
    let mut display = ProgressDisplay::new(&mut out, Some(80));
    display.show(vec![ProgressLine::new("a", "1"), ProgressLine::new("b", "1")]);
    display.show(vec![ProgressLine::new("a", "2"), ProgressLine::new("b", "1")]);
    assert_eq!(String::from_utf8(out).expect("text"), "a: 1\nb: 1\n\x1b[2A\x1b[2K\ra: 2\x1b[2B\r");
}

#[test]
fn rollback_job_and_waiting_lines() {
    let text = |seen: &Explanation| {
        let all = lines(seen).into_iter().chain(result_lines(seen));
        all.map(|line| plain(&line).trim_end().to_owned()).collect::<Vec<_>>()
    };
    let with_update =
        |state, tasks, status| Explanation { update_status: update(status), ..explanation(state, 1, tasks) };
    let mut unsuitable = explanation(ServiceState::Failing, 0, &[]);
    unsuitable.verdict.causes = vec![cause("task-pending", "No node can run tasks of this service")];
    let job = |concurrent, completions, tasks, state| Explanation {
        completions,
        ..explanation(state, concurrent, tasks)
    };
    #[rustfmt::skip]
    let cases: [(_, &[&str]); 5] = [
        (with_update(ServiceState::Updating, &["1 starting"], "rollback_started"), &["overall progress: rolling back update: 0 out of 1 tasks", "1/1:"]),
        (with_update(ServiceState::Works, &["1 running"], "rollback_completed"),
         &["overall progress: rolling back update: 1 out of 1 tasks", "1/1: running", "verify: Service web converged", "rollback: the message"]),
        (unsuitable, &["overall progress: waiting for new tasks", "waiting: No node can run tasks of this service"]),
        (job(2, 12, &["0 complete", "1 running"], ServiceState::Works),
         &["job progress:  1 out of 12 complete", "active tasks: 1 out of 2 tasks", "1/12: complete", "2/12: running"]),
        (job(1, 1, &["0 complete"], ServiceState::Finished),
         &["job progress: 1 out of 1 complete", "active tasks: 0 out of 0 tasks", "1/1: complete", "job complete"]),
    ];
    for (seen, expected) in cases {
        assert_eq!(text(&seen), expected);
    }
}

#[test]
fn errors_stay_on_one_line() {
    assert_eq!(shorten_error("a\nb"), "a b");
    assert_eq!(shorten_error(&"ä".repeat(75)), "ä".repeat(75));
    assert_eq!(shorten_error(&"ä".repeat(76)), format!("{}…", "ä".repeat(74)));
}
