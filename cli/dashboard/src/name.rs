//! Names, versions and colours of objects.

use askama::Template;
use askama::filters::HtmlSafe;
use model::engine_api::overview::ServiceOverview;

/// Number of colours for services and tasks. `assets/style.css` numbers them from 1 in the order of the colour wheel.
/// In addition, the number 0 is grey.
const HUES: u32 = 8;
/// Initial value of the hash that selects the colour of a service. With this value, the frequent names `api`, `cache`,
/// `db`, `frontend`, `proxy`, `redis`, `web` and `worker` get different colours.
const HUE_SEED: u32 = 5_497;
/// Names up to this length fit into every column, and are therefore never shortened.
const SHORT_NAME_CHARS: usize = 14;
/// Maximum length of the end of a long name. This end stays visible if the browser shortens the name.
const NAME_END_CHARS: usize = 12;
const VERSION_CHARS_MAX: usize = 18;
const DIGEST_CHARS: usize = 8;

/// A name that the browser shortens in the middle if it does not fit. The end stays visible, because the names of
/// replicas and machines often differ only at their end.
#[derive(Clone, Debug, PartialEq, Eq, Template)]
#[template(
    source = r#"{% if let Some((start, end)) = self.halves() %}<span class="mid" title="{{ text }}"><span>{{ start }}</span><span>{{ end }}</span></span>{% else %}{{ text }}{% endif %}"#,
    ext = "html"
)]
pub struct Name {
    text: String,
}

impl HtmlSafe for Name {}

impl Name {
    pub fn new(text: impl Into<String>) -> Self {
        Self { text: text.into() }
    }

    /// Splits a long name near its end, at a separator if possible. The browser shortens only the first half. Returns
    /// `None` for a short name, which always fits.
    fn halves(&self) -> Option<(&str, &str)> {
        let starts: Vec<usize> = self.text.char_indices().map(|(index, _)| index).collect();
        if starts.len() <= SHORT_NAME_CHARS {
            return None;
        }
        let earliest = starts[starts.len() - NAME_END_CHARS];
        let split = |separators: &[char]| self.text.rfind(separators).filter(|at| *at >= earliest);
        let at = split(&['-', '_']).or_else(|| split(&['.'])).unwrap_or(starts[starts.len() - 6]);
        Some(self.text.split_at(at))
    }
}

/// Returns the colour of a service, as a value of `data-hue`. Global services are grey.
///
/// The colour depends only on the name. It is therefore the same on all pages, and does not change if other services
/// are created or removed.
pub fn hue(service: &str, is_global: bool) -> u32 {
    if is_global {
        return 0;
    }
    // Fibonacci hashing: similar names, such as `app1` and `app2`, get very different colours.
    let hash = |text: &str| {
        let step = |hash: u32, byte: u8| hash.wrapping_add(byte.into()).wrapping_mul(0x9e37_79b1);
        text.bytes().fold(HUE_SEED, step) >> (u32::BITS - HUES.ilog2())
    };
    // The name of the stack moves the colours of all its services by the same distance on the colour wheel. If `web`
    // and `db` have different colours in one stack, they therefore have different colours in every stack.
    let (stack, name) = service.split_once('_').unwrap_or(("", service));
    (hash(stack) + hash(name)) % HUES + 1
}

/// Returns the colour of a task and of its log lines on the page of its service. Tasks without a slot are grey.
pub fn task_hue(slot: Option<u64>) -> u32 {
    // The factor 3 gives tasks with neighbouring slots very different colours. It has no common divisor with the number
    // of colours, so that all colours are used.
    slot.map_or(0, |slot| (slot % u64::from(HUES)) as u32 * 3 % HUES + 1)
}

/// Removes the name of the stack from the name of a service or task: `shop_web` becomes `web` if the stack is `shop`.
pub fn without_stack<'a>(name: &'a str, stack: &str) -> &'a str {
    let rest = name.strip_prefix(stack).and_then(|rest| rest.strip_prefix('_'));
    rest.filter(|rest| !stack.is_empty() && !rest.is_empty()).unwrap_or(name)
}

/// Returns the version of a service or task: the tag of its image, or the start of the image's digest if there is no
/// tag. Without both, the version is `latest`. A process has no image, so its version is the number of its spec.
pub fn version(image: &str, spec_number: u64) -> String {
    if image.is_empty() { format!("spec {spec_number}") } else { image_version(image) }
}

/// Like `version`, but prefers the Git commit, because the tag of a built image never changes.
pub fn service_version(service: &ServiceOverview) -> String {
    if service.commit.is_empty() {
        version(&service.image, service.spec_number)
    } else {
        service.commit.clone()
    }
}

fn image_version(image: &str) -> String {
    let parts = ImageParts::new(image);
    shortened(if parts.tag.is_empty() && parts.digest.is_empty() { "latest" } else { parts.tag_or_digest() })
}

/// Returns a short text for the old and for the new image that shows how they differ, such as `1.4` and `1.5`. Returns
/// `None` if there is no visible difference, or no old image.
pub fn version_change(old: &str, new: &str) -> Option<(String, String)> {
    let was = ImageParts::new(old);
    let is = ImageParts::new(new);
    let texts = if was.repository != is.repository {
        let named = |parts: &ImageParts<'_>, image: &str| {
            let name = parts.repository.rsplit('/').next().unwrap_or_default();
            shortened(&format!("{name}:{}", image_version(image)))
        };
        let names = (named(&was, old), named(&is, new));
        if names.0 == names.1 { (shortened(was.repository), shortened(is.repository)) } else { names }
    } else if was.tag == is.tag && !was.digest.is_empty() && !is.digest.is_empty() {
        (was.digest.into(), is.digest.into())
    } else {
        (image_version(old), image_version(new))
    };
    (!old.is_empty() && texts.0 != texts.1).then_some(texts)
}

struct ImageParts<'a> {
    repository: &'a str,
    tag: &'a str,
    /// The first characters of the digest or image ID, for display. Empty if the image name contains neither.
    digest: &'a str,
}

impl<'a> ImageParts<'a> {
    fn new(image: &'a str) -> Self {
        let start = |digest: &'a str| digest.get(..DIGEST_CHARS).unwrap_or(digest);
        if let Some(id) = image.strip_prefix("sha256:") {
            return Self { repository: "", tag: "", digest: start(id) };
        }
        let (name, digest) = image.split_once('@').unwrap_or((image, ""));
        let digest = start(digest.split_once(':').map_or(digest, |(_, hash)| hash));
        // The text after the last colon is the tag. If this text contains a slash, the colon belongs to the port of a
        // registry.
        let (repository, tag) =
            name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).unwrap_or((name, ""));
        Self { repository, tag, digest }
    }

    fn tag_or_digest(&self) -> &'a str {
        if self.tag.is_empty() { self.digest } else { self.tag }
    }
}

/// Replaces the middle of a text by `…` if the text is longer than `VERSION_CHARS_MAX`.
fn shortened(text: &str) -> String {
    let chars: Vec<char> = text.chars().collect();
    if chars.len() <= VERSION_CHARS_MAX {
        return text.into();
    }
    let start = &chars[..VERSION_CHARS_MAX / 2];
    let end = &chars[chars.len() - VERSION_CHARS_MAX / 2 + 1..];
    start.iter().chain(&['…']).chain(end).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn long_names_keep_their_end() {
        #[rustfmt::skip]
        let cases = [ // name, its halves
            ("node-exporter",                             None),
            ("blackbox-exporter-eu-central-1-public.1",   Some(("blackbox-exporter-eu-central-1", "-public.1"))),
            ("prod-eu-general-purpose-worker-0117",       Some(("prod-eu-general-purpose-worker", "-0117"))),
            ("queue-consumerwithaverylongname.12",        Some(("queue-consumerwithaverylongname", ".12"))),
            ("abcdefghijklmnopqrstuvwxyz",                Some(("abcdefghijklmnopqrst", "uvwxyz"))),
            ("ääääääääääääääääääää",                      Some(("ääääääääääääää", "ääääää"))),
        ];
        for (name, expected) in cases {
            assert_eq!(Name::new(name).halves(), expected, "{name}");
        }
        let html = Name::new("<script>alert(\"x\")</script>").to_string();
        assert!(!html.contains("<script") && !html.contains("\"x\""), "{html}");
    }

    #[test]
    fn version_is_the_part_that_changes() {
        #[rustfmt::skip]
        let cases = [ // image, version
            ("postgres:17.2",                              "17.2"),
            ("registry.local:5000/shop/web",               "latest"),
            ("registry.local:5000/shop/web:1.5",           "1.5"),
            ("web:1.5@sha256:0123456789abcdef",            "1.5"),
            ("web@sha256:0123456789abcdef",                "01234567"),
            ("sha256:0123456789abcdef",                    "01234567"),
            ("web:2026.12.22-0123456789abcdef-amd64",      "2026.12.2…ef-amd64"),
        ];
        for (image, expected) in cases {
            assert_eq!(version(image, 3), expected, "{image}");
        }
        assert_eq!(version("", 3), "spec 3");
        #[rustfmt::skip]
        let changes = [ // old image, new image, texts
            ("web:1.4",                "web:1.5",                "1.4", "1.5"),
            ("web:1@sha256:aaaabbbbc", "web:1@sha256:ccccddddc", "aaaabbbb", "ccccdddd"),
            ("web:1@sha256:aaaabbbbc", "web:2@sha256:ccccddddc", "1", "2"),
            ("nginx:1",                "httpd:1",                "nginx:1", "httpd:1"),
            ("a.example/web:1",        "b.example/web:1",        "a.example/web", "b.example/web"),
        ];
        for (old, new, was, is) in changes {
            assert_eq!(version_change(old, new), Some((was.into(), is.into())), "{old} {new}");
        }
        for (old, new) in [("", ""), ("", "web:1"), ("web:1", "web:1"), ("web:1", "web:1@sha256:aaaabbbbc")] {
            assert_eq!(version_change(old, new), None, "{old} {new}");
        }
    }

    #[test]
    fn stack_is_removed_from_names() {
        #[rustfmt::skip]
        let cases = [("shop_web", "shop", "web"), ("shop_web", "", "shop_web"), ("shopweb", "shop", "shopweb"), ("shop_", "shop", "shop_")];
        for (name, stack, expected) in cases {
            assert_eq!(without_stack(name, stack), expected);
        }
    }

    #[test]
    fn neighbours_have_different_colours() {
        let distinct = |hues: &[u32]| hues.iter().collect::<BTreeSet<_>>().len();
        let frequent = ["api", "cache", "db", "frontend", "proxy", "redis", "web", "worker"];
        for stack in ["", "shop_", "monitoring_"] {
            let hues = frequent.map(|name| hue(&format!("{stack}{name}"), false));
            assert_eq!(distinct(&hues), frequent.len(), "{stack} {hues:?}");
            assert!(hues.iter().all(|hue| (1..=HUES).contains(hue)), "{hues:?}");
        }
        let numbered: Vec<u32> = (1..=8).map(|number| hue(&format!("app{number}"), false)).collect();
        assert!(numbered.windows(2).all(|pair| pair[0].abs_diff(pair[1]) > 1), "{numbered:?}");
        let tasks: Vec<u32> = (1..=8).map(|slot| task_hue(Some(slot))).collect();
        assert_eq!(distinct(&tasks), 8, "{tasks:?}");
        assert_eq!((hue("web", true), task_hue(None), task_hue(Some(u64::MAX))), (0, 0, 6));
    }
}
