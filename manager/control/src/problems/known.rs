//! Problems that a user has marked as known. A mark does not apply if the same problem begins again later.

use std::collections::BTreeMap;

use model::engine_api::problem::Problem;
use model::object::doubt::KnownProblem;
use model::time::Timestamp;
use store::Tables;

/// Maximum number of marks, which are stored in the cluster object.
pub const KNOWN_PROBLEMS_MAX: usize = 256;

/// The stored marks, by the ID of their object.
pub(crate) struct KnownMarks<'a>(BTreeMap<&'a str, Vec<&'a KnownProblem>>);

impl<'a> KnownMarks<'a> {
    pub fn of(tables: &'a Tables) -> Self {
        let mut by_object: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for mark in tables.cluster().into_iter().flat_map(|cluster| &cluster.known_problems) {
            by_object.entry(&*mark.object_id).or_default().push(mark);
        }
        Self(by_object)
    }

    /// Returns `None` if the problem is not known.
    pub fn marked_at(&self, problem: &Problem) -> Option<Timestamp> {
        let marks = self.0.get(&*problem.object.id)?;
        marks.iter().filter(|mark| covers(mark, problem)).map(|mark| mark.marked_at).max()
    }
}

pub(super) fn apply_marks(tables: &Tables, problems: &mut [Problem]) {
    let marks = KnownMarks::of(tables);
    for problem in problems {
        problem.known = marks.marked_at(problem).is_some();
    }
}

/// `selector` is the name of an object, the kind of a problem, or `NAME/KIND`.
pub fn is_selected(problem: &Problem, selector: &str) -> bool {
    let Problem { kind, object, .. } = problem;
    !selector.is_empty()
        && [kind, &object.name, &format!("{}/{kind}", object.name)].iter().any(|text| *text == selector)
}

/// Returns the stored marks that still cover one of these problems.
pub fn marks_of(stored: &[KnownProblem], problems: &[Problem]) -> Vec<KnownProblem> {
    stored.iter().filter(|mark| problems.iter().any(|problem| covers(mark, problem))).cloned().collect()
}

pub fn mark(problem: &Problem, now: Timestamp) -> KnownProblem {
    KnownProblem { kind: problem.kind.clone(), object_id: problem.object.id.clone(), marked_at: now }
}

fn covers(mark: &KnownProblem, problem: &Problem) -> bool {
    mark.kind == problem.kind
        && mark.object_id == problem.object.id
        && Timestamp::from_rfc3339(&problem.since).is_none_or(|since| since <= mark.marked_at)
}
