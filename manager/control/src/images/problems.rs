//! Images without a registry that only one node has.

use std::time::Duration;

use model::engine_api::problem::Problem;
use model::object::node::NodeProblemKind;

use crate::images::kept_images;
use crate::nodes::problems::problem;
use crate::problems::ProblemView;
use crate::services::problems::advice::command;

/// How long a node must have failed to get its copy. It tries again in this time.
const COPY_PATIENCE: Duration = Duration::from_secs(120);

pub(crate) fn single_copies(view: &ProblemView<'_>) -> Vec<Problem> {
    let mut kinds = view.tables.nodes.iter().flat_map(|node| node.status.problems_since.keys());
    if !kinds.any(|kind| matches!(kind, NodeProblemKind::ImageCopy(_))) {
        return Vec::new();
    }
    let images = kept_images(view.tables, None);
    let problems = images.iter().filter_map(|image| {
        let (holder, node) = image.single_copy()?;
        let kind = NodeProblemKind::ImageCopy(image.digest);
        let since = *node.status.problems_since.get(&kind)?;
        let service = &image.spec.name;
        let holder = holder.hostname_or_id();
        (view.now.since(since) >= COPY_PATIENCE).then_some(Problem {
            summary: format!("Only {holder} has an image of {service}: {}", node.problem(kind)?.text),
            effect: format!("Without {holder}, {service} cannot start with this image or return to it."),
            command: command("Inspect", "swarm node df".into()),
            ..problem(view.tables, node, "image-single-copy", since)
        })
    });
    problems.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::images::tests::{cluster, report};
    use crate::problems::testing::ago;

    #[test]
    fn lasting_lack_of_the_second_copy_is_a_problem() {
        #[rustfmt::skip]
        let cases: [(&[u128], u64, usize); 5] = [ // nodes without a copy, seconds, problems
            (&[],     600, 0),
            (&[2],    600, 1),
            (&[2],    60,  0),
            (&[3],    600, 0), // keeps no copy
            (&[1, 2], 600, 0), // a user has removed the image, and nothing can bring it back
        ];
        for (nodes, seconds, expected) in cases {
            let (mut view, kind) = (cluster("node.id != x"), NodeProblemKind::ImageCopy([1; 32]));
            for id in nodes {
                view.node(*id, |node| {
                    report(node, kind);
                    node.status.problems_since.insert(kind, ago(seconds));
                });
            }
            let problems = view.problems(single_copies);
            assert_eq!(problems.len(), expected, "{nodes:?} {seconds}");
            assert!(problems.iter().all(|problem| problem.summary == "Only n1 has an image of web: reason"));
        }
    }
}
