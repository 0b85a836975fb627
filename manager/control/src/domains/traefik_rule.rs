//! Parses the rule of a Traefik router, such as ``Host(`a.example`) && PathPrefix(`/api`)``.
//!
//! A condition that routes cannot express counts as true, and is reported. The result then covers all requests of the
//! rule, so that a closed route can keep them from other routes.

use model::policy::http_syntax::{LIST_ITEMS_MAX, is_host_pattern, is_route_path};
use model::wire::http::PathMatch;

/// Maximum depth of brackets and negations. Deeper rules are invalid.
const DEPTH_MAX: usize = 8;

/// One alternative of a rule. A missing part matches everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleCase {
    pub host: Option<String>,
    pub path: Option<(PathMatch, String)>,
}

/// Returns the alternatives, and the first part that is not supported. Returns `None` for invalid syntax.
pub fn parse(rule: &str) -> Option<(Vec<RuleCase>, Option<String>)> {
    let mut parser = RuleParser { rest: rule, unsupported: None };
    let cases = parser.any(0)?;
    parser.rest.trim().is_empty().then_some((cases, parser.unsupported))
}

struct RuleParser<'a> {
    rest: &'a str,
    unsupported: Option<String>,
}

impl RuleParser<'_> {
    fn take(&mut self, token: &str) -> bool {
        let rest = self.rest.trim_start().strip_prefix(token);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn any(&mut self, depth: usize) -> Option<Vec<RuleCase>> {
        let mut cases = self.all(depth)?;
        while cases.len() <= LIST_ITEMS_MAX && self.take("||") {
            cases.extend(self.all(depth)?);
        }
        (cases.len() <= LIST_ITEMS_MAX).then_some(cases)
    }

    fn all(&mut self, depth: usize) -> Option<Vec<RuleCase>> {
        let mut cases = self.condition(depth)?;
        while cases.len() <= LIST_ITEMS_MAX && self.take("&&") {
            let others = self.condition(depth)?;
            let mut both = Vec::new();
            for (one, other) in cases.iter().flat_map(|one| others.iter().map(move |other| (one, other))) {
                if one.host.as_ref().and(other.host.as_ref()).is_some()
                    || one.path.as_ref().and(other.path.as_ref()).is_some()
                {
                    self.unsupported("two hosts or paths with &&");
                }
                let host = one.host.clone().or(other.host.clone());
                let path = one.path.clone().or(other.path.clone());
                both.push(RuleCase { host, path });
            }
            cases = both;
        }
        Some(cases)
    }

    fn condition(&mut self, depth: usize) -> Option<Vec<RuleCase>> {
        if depth > DEPTH_MAX {
            return None;
        }
        if self.take("!") {
            return self.condition(depth + 1).map(|_| vec![self.unsupported("!")]);
        }
        if self.take("(") {
            return self.any(depth + 1).filter(|_| self.take(")"));
        }
        let (name, rest) = self.rest.trim_start().split_once('(')?;
        if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphabetic()) {
            return None;
        }
        self.rest = rest;
        let mut cases = Vec::new();
        while cases.is_empty() || (cases.len() < LIST_ITEMS_MAX && self.take(",")) {
            let quote = ["`", "\""].into_iter().find(|quote| self.take(quote))?;
            let (value, rest) = self.rest.split_once(quote)?;
            self.rest = rest;
            let host = value.to_ascii_lowercase();
            let path = |kind| Some((kind, value.to_owned()));
            cases.push(match name {
                "Host" if is_host_pattern(&host) => RuleCase { host: Some(host), path: None },
                "Path" if is_route_path(value) => RuleCase { host: None, path: path(PathMatch::Exact) },
                "PathPrefix" if is_route_path(value) => {
                    RuleCase { host: None, path: path(PathMatch::Prefix) }
                }
                "Host" | "Path" | "PathPrefix" => self.unsupported(&format!("this value of {name}")),
                _ => self.unsupported(name),
            });
        }
        self.take(")").then_some(cases)
    }

    fn unsupported(&mut self, what: &str) -> RuleCase {
        self.unsupported.get_or_insert_with(|| what.chars().take(64).collect());
        RuleCase::default()
    }
}
