//! Controls Debian's Chromium, so that tests use web pages like a user.
//!
//! - `protocol`: runs Chromium and exchanges messages with it. `errors`: finds errors of the page in these messages.
//! - `accessibility.js`: checks the page for users of keyboards and screen readers.
//! - `dashboard`: runs `swarm dashboard`. `prepared_api`: provides it with prepared data instead of a cluster.
//!
//! A test fails if its page reports an error that the test did not expect: an exception, an error on the console, a
//! failed request, or a violation of the Content-Security-Policy.

pub mod dashboard;
mod errors;
pub mod prepared_api;
mod protocol;

use std::time::Duration;

use anyhow::Context;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use self::protocol::DevTools;
use crate::cluster::SOON;
use crate::wait::wait_until;

/// Size of the window, in CSS pixels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Window {
    Desktop,
    Phone,
    Other { width: u32, height: u32 },
}

/// Running browser with one page. Dropping it ends the browser and removes its files.
pub struct Browser {
    devtools: DevTools,
}

impl Browser {
    /// Starts the browser.
    pub async fn start() -> Browser {
        protocol::version().expect("this test needs Chromium: run .ci/dependencies.sh");
        let mut browser = Browser { devtools: DevTools::start().await.expect("Chromium starts") };
        // A page only shows the focus and can only use the clipboard if its window is active.
        let focus = json!({ "enabled": true });
        browser
            .devtools
            .call("Emulation.setFocusEmulationEnabled", focus)
            .await
            .expect("the window is active");
        browser.set_window(Window::Desktop).await.expect("the window has a size");
        browser
    }

    /// Opens an address and waits until the page has loaded.
    pub async fn open(&mut self, address: &str) -> anyhow::Result<()> {
        let result = self.devtools.call("Page.navigate", json!({ "url": address })).await?;
        if let Some(error) = result["errorText"].as_str() {
            anyhow::bail!("cannot open {address}: {error}");
        }
        self.wait_for("the page has loaded", "document.readyState === 'complete'").await.map(drop)
    }

    /// Evaluates a JavaScript expression in the page. Waits for the result if the expression is a promise.
    pub async fn evaluate(&mut self, expression: &str) -> anyhow::Result<Value> {
        let parameters = json!({
            "expression": expression, "returnByValue": true, "awaitPromise": true, "userGesture": true,
        });
        let result = self.devtools.call("Runtime.evaluate", parameters).await?;
        if let Some(error) = errors::exception(&result) {
            anyhow::bail!("{expression}: {error}");
        }
        Ok(result["result"]["value"].clone())
    }

    /// Runs a script at the beginning of each page that is opened from now on.
    pub async fn prepare_pages(&mut self, script: &str) -> anyhow::Result<()> {
        let parameters = json!({ "source": script });
        self.devtools.call("Page.addScriptToEvaluateOnNewDocument", parameters).await.map(drop)
    }

    /// Waits until a JavaScript expression is true, and returns its value. The page can change its address meanwhile.
    pub async fn wait_for(&mut self, what: &str, expression: &str) -> anyhow::Result<Value> {
        self.wait_within(SOON, what, expression).await
    }

    pub async fn wait_within(
        &mut self,
        deadline: Duration,
        what: &str,
        expression: &str,
    ) -> anyhow::Result<Value> {
        let is_true =
            |value: &Value| !matches!(value, Value::Null | Value::Bool(false)) && value != "" && value != 0;
        let result = wait_until(what, deadline, async || match self.evaluate(expression).await {
            Ok(value) if is_true(&value) => Ok(value),
            Ok(value) => Err(format!("{expression}: {value}")),
            Err(error) => Err(format!("{error:#}")),
        })
        .await;
        match result {
            Ok(value) => Ok(value),
            Err(error) => Err(error.context(self.describe().await)),
        }
    }

    /// Waits until the page contains a text. The amount of white space does not matter.
    pub async fn wait_for_text(&mut self, text: &str) -> anyhow::Result<()> {
        let expression =
            format!("document.body.innerText.replace(/\\s+/g, ' ').includes({})", Value::from(text));
        self.wait_for(&format!("the page shows {text:?}"), &expression).await.map(drop)
    }

    /// Presses keys one after another, as soon as the page has loaded. Each is a character or the name of a key, such as
    /// `Enter`.
    pub async fn press(&mut self, keys: &[&str]) -> anyhow::Result<()> {
        self.wait_for("the page has loaded", "document.readyState === 'complete'").await?;
        for key in keys {
            let (code, text) = match *key {
                "Enter" => (13, "\r"),
                "Escape" => (27, ""),
                "Tab" => (9, ""),
                key if key.chars().count() == 1 => (0, key),
                key => anyhow::bail!("unknown key {key}"),
            };
            for kind in ["keyDown", "keyUp"] {
                let text = if kind == "keyDown" { text } else { "" };
                let event = json!({ "type": kind, "key": key, "text": text, "windowsVirtualKeyCode": code });
                self.devtools.call("Input.dispatchKeyEvent", event).await?;
            }
        }
        Ok(())
    }

    pub async fn set_window(&mut self, window: Window) -> anyhow::Result<()> {
        let (width, height, scale) = match window {
            Window::Desktop => (1440, 900, 1),
            Window::Phone => (390, 844, 2),
            Window::Other { width, height } => (width, height, 1),
        };
        let mobile = window == Window::Phone;
        let metrics =
            json!({ "width": width, "height": height, "deviceScaleFactor": scale, "mobile": mobile });
        self.devtools.call("Emulation.setDeviceMetricsOverride", metrics).await.map(drop)
    }

    /// Selects the colour scheme of the operating system: `light` or `dark`.
    pub async fn set_colour_scheme(&mut self, scheme: &str) -> anyhow::Result<()> {
        let media = json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] });
        self.devtools.call("Emulation.setEmulatedMedia", media).await.map(drop)
    }

    /// Returns a picture of the window in a format of Chromium: `png`, `jpeg` or `webp`.
    pub async fn screenshot(&mut self, format: &str) -> anyhow::Result<Vec<u8>> {
        let result = self.devtools.call("Page.captureScreenshot", json!({ "format": format })).await?;
        let data = result["data"].as_str().context("the response contains no picture")?;
        Ok(BASE64_STANDARD.decode(data)?)
    }

    /// Returns the violations of accessibility rules on the page.
    pub async fn accessibility_violations(&mut self) -> anyhow::Result<Vec<String>> {
        let violations = self.evaluate(include_str!("accessibility.js")).await?;
        Ok(serde_json::from_value(violations)?)
    }

    /// Returns `true` if users must scroll horizontally to see the whole page.
    pub async fn scrolls_horizontally(&mut self) -> anyhow::Result<bool> {
        // `innerWidth` is not suitable, because a phone zooms out until the whole page is visible.
        let root = "document.documentElement";
        let overflow = self.evaluate(&format!("{root}.scrollWidth > {root}.clientWidth")).await?;
        Ok(overflow == true)
    }

    /// Returns the errors of the page since the last call. The test no longer fails because of them.
    pub async fn take_errors(&mut self) -> anyhow::Result<Vec<String>> {
        self.evaluate("0").await?; // receives all earlier messages
        Ok(std::mem::take(&mut self.devtools.errors))
    }

    /// Describes the page for the error message of a test.
    async fn describe(&mut self) -> String {
        let page = self.evaluate("`${location.pathname}\n${document.body.innerText.slice(0, 4000)}`").await;
        let text = page.map_or_else(|error| format!("{error:#}"), |text| text.as_str().unwrap_or("").into());
        format!("page: {text}\nerrors of the page: {:#?}", self.devtools.errors)
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            assert!(self.devtools.errors.is_empty(), "errors of the page: {:#?}", self.devtools.errors);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run;

    /// Writes a page with a script, and returns its address.
    fn page(html: &str, script: &str) -> String {
        let folder = run::folder();
        std::fs::write(folder.join("page.html"), html).unwrap();
        std::fs::write(folder.join("script.js"), script).unwrap();
        format!("file://{}/page.html", folder.display())
    }

    #[tokio::test]
    #[ignore = "needs Chromium"]
    async fn browser_reports_each_kind_of_error() {
        let mut browser = Browser::start().await;
        let address = page(
            "<!doctype html><link rel=icon href='data:,'>
             <meta http-equiv=Content-Security-Policy content=\"script-src file:\">
             <script src=script.js></script><script>document.title = 'inline'</script>",
            "console.log('fine'); console.error('logged', 5);
             setTimeout(() => { throw new Error('thrown') });
             fetch('http://example.com/').catch(() => { document.title = 'done' })",
        );
        browser.open(&address).await.unwrap();
        browser.wait_for("all errors have occurred", "document.title === 'done'").await.unwrap();
        let mut found = browser.take_errors().await.unwrap();
        found.sort();
        let expected = ["ERR_NAME_NOT_RESOLVED", "Content Security Policy", "thrown", "logged 5"];
        assert_eq!(found.len(), expected.len(), "{found:#?}");
        for text in expected {
            assert!(found.iter().any(|error| error.contains(text)), "{text}: {found:#?}");
        }
        assert!(browser.evaluate("missing()").await.unwrap_err().to_string().contains("ReferenceError"));
    }

    #[tokio::test]
    #[ignore = "needs Chromium"]
    async fn browser_finds_violations_of_accessibility_rules() {
        let mut browser = Browser::start().await;
        let start = "<!doctype html><html lang=en><title>Test</title>";
        let good = "<main><h1>Title</h1><h2>Part</h2><button>Run</button><p id=a>Text</p></main>";
        #[rustfmt::skip]
        let cases = [ // additional elements, expected violation
            ("", ""),
            ("<button></button>", "no name"),
            ("<input>", "no name"),
            ("<p id=a></p>", "duplicate ID"),
            ("<h4>Detail</h4>", "heading of level 4 after level 2"),
            ("<h1>Second</h1>", "not exactly one <h1>"),
            ("<p style='color: #777'>Grey</p>", "contrast 4.48:1"),
            ("<p style='opacity: .4'>Pale</p>", "contrast"),
            ("<a href=x style='outline: none'>Link</a>", "focus is not visible"),
            ("<p aria-labelledby=b></p>", "missing element"),
        ];
        for (elements, expected) in cases {
            browser.open(&page(&format!("{start}{good}{elements}"), "")).await.unwrap();
            let found = browser.accessibility_violations().await.unwrap();
            assert_eq!(found.len(), usize::from(!expected.is_empty()), "{elements}: {found:?}");
            assert!(found.iter().all(|text| text.contains(expected)), "{elements}: {found:?}");
        }
    }

    #[tokio::test]
    #[ignore = "needs Chromium"]
    async fn browser_uses_keys_window_size_and_colour_scheme() {
        let mut browser = Browser::start().await;
        let script = "addEventListener('keydown', (event) => { document.title += event.key })";
        let address = page(
            "<!doctype html><meta name=viewport content='width=device-width, initial-scale=1'>
                    <script src=script.js></script><p style='width: 500px'>x",
            script,
        );
        browser.open(&address).await.unwrap();
        browser.press(&["?", "Enter", "j"]).await.unwrap();
        assert_eq!(browser.evaluate("document.title").await.unwrap(), "?Enterj");
        assert!(!browser.scrolls_horizontally().await.unwrap());
        for window in [Window::Other { width: 400, height: 300 }, Window::Phone] {
            browser.set_window(window).await.unwrap();
            assert!(browser.scrolls_horizontally().await.unwrap(), "{window:?}");
        }
        for scheme in ["dark", "light"] {
            browser.set_colour_scheme(scheme).await.unwrap();
            let query = format!("matchMedia('(prefers-color-scheme: {scheme})').matches");
            assert_eq!(browser.evaluate(&query).await.unwrap(), true);
        }
        assert!(browser.screenshot("png").await.unwrap().starts_with(b"\x89PNG"));
    }
}
