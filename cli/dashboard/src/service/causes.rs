//! Why a service does not work, and the next command. `swarm service explain` and `swarm doctor` print the same texts.

use askama::Template;
use model::engine_api::problem::Problem;

use super::ServiceData;
use crate::component::{CommandLine, Mark, PastTime};
use crate::part::Part;

#[derive(Template)]
#[template(path = "service/causes.html")]
struct Causes<'a> {
    causes: &'a [Problem],
}

/// Returns the part of the page with the causes in the verdict, or `None` if there are none.
pub fn part(data: &ServiceData) -> Option<Part> {
    let causes = &data.explanation.verdict.causes;
    (!causes.is_empty()).then(|| Part::new("causes", &Causes { causes }))
}

#[cfg(test)]
mod tests {
    use super::super::sample;
    use super::*;

    #[test]
    fn cause_is_shown_with_its_output_and_command() {
        let mut data = sample::failing();
        data.explanation.verdict.causes[0].output = "<script>".into();
        let html = part(&data).expect("the service fails").to_html();
        for text in ["No such image: web:nope", "Last on worker1", "&#60;script", "IMAGE shop_web"] {
            assert!(html.contains(text), "{text}: {html}");
        }
        assert_eq!(part(&sample::running()), None);
    }
}
